package main_test

import (
	"strings"
	"testing"

	"github.com/daybook-go/daybook/examples/checkout/basket"
)

func TestMisspeltSellerColumnIsNamed(t *testing.T) {
	t.Parallel()
	for _, column := range []string{"seller_id", "sellers", "vendor"} {
		var warnings string
		path := writeFile(t, "orders.csv", column+","+csvHeader+"acme,ann,cup,2,1790,visa,DE\n")
		orders, err := basket.ReadOrdersWith(path, func(warning string) { warnings += warning })
		if err != nil || len(orders) != 1 || !strings.Contains(warnings, `these columns are ignored: "`+column+`"`) {
			t.Errorf("%s: got %d orders, the error %v and the warnings %q", column, len(orders), err, warnings)
		}
	}
}
