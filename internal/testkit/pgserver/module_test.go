package pgserver

import (
	"strings"
	"testing"
)

func TestDatabaseOfAModule(t *testing.T) {
	t.Parallel()
	for module, want := range map[string]string{"github.com/Acme/web-shop/v2": "github_com_acme_web_shop_v2", "shop": "shop", "postgres": "postgres_dev"} {
		if got := DatabaseOf(module); got != want {
			t.Errorf("module %q has the database %q, want %q", module, got, want)
		}
	}
	long := strings.Repeat("example.com/", 6)
	if a, b := DatabaseOf(long+"a"), DatabaseOf(long+"b"); a == b || len(a) != maxNameBytes {
		t.Errorf("two long module paths have the databases %q and %q, want different names of %d bytes", a, b, maxNameBytes)
	}
}
