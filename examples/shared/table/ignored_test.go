package table_test

import (
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/examples/shared/table"
)

func TestIgnoredColumnsAreNamed(t *testing.T) {
	t.Parallel()
	const read = "; only these are read: sku, seller"
	for text, want := range map[string][]string{
		"SKU,Seller\ncup,acme\n":              nil,
		"sku,,\ncup,,\n":                      nil,
		"sku,seller_id\ncup,acme\n":           {`line 1: these columns are ignored: "seller_id"` + read},
		"\nvendor;sku; sellers\nacme;cup;b\n": {`line 2: these columns are ignored: "vendor", "sellers"` + read},
		"sku,seller,Seller\ncup,,acme\n":      {`line 1: these columns are ignored: "Seller"` + read},
		"sku,\"a\nb\"\ncup,1\n":               {`line 1: these columns are ignored: "a\nb"` + read},
		"sku,\ncup,\nvase,acme\nrug,birch\n":  {"line 3: column 2 has a value but no name, and is ignored: name it in the header"},
	} {
		var got []string
		r, err := table.Open(strings.NewReader(text), table.Format{
			Required: []string{"sku"}, Optional: []string{"seller"}, Warn: func(warning string) { got = append(got, warning) },
		})
		for err == nil {
			_, err = r.Read()
		}
		if err != io.EOF || !slices.Equal(got, want) {
			t.Errorf("%q: got %q and the error %v, want %q", text, got, err, want)
		}
	}
}
