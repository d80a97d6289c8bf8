package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/examples/checkout/provider"
	"github.com/daybook-go/daybook/examples/shared/exampletest"
)

// writeOrders writes a CSV file with the given rows and returns its path.
func writeOrders(t *testing.T, rows ...string) (path string) {
	t.Helper()
	path = filepath.Join(t.TempDir(), "orders.csv")
	text := "account,sku,quantity,cents,card,country\n" + strings.Join(rows, "\n") + "\n"
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// A stuck order has its own row in the outcome table. The program fails and explains the order.
func TestStuckIsCounted(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	s := newCLI(t)
	if _, err := provider.Open(t.Context(), s.pool, provider.Config{}); err != nil {
		t.Fatal(err)
	}
	// The provider finds that the key of every refund belongs to another charge, and refuses the refund for good.
	const reuseKey = `
CREATE FUNCTION reuse_key() RETURNS trigger LANGUAGE plpgsql AS
  'BEGIN INSERT INTO payment_provider.refunds VALUES (NEW.key, ''other'', 0); RETURN NEW; END';
CREATE TRIGGER reuse_key BEFORE INSERT ON payment_provider.refunds FOR EACH ROW WHEN (NEW.charge <> 'other') EXECUTE FUNCTION reuse_key()`
	if _, err := s.pool.Exec(t.Context(), reuseKey); err != nil {
		t.Fatal(err)
	}
	r := s.run(t, writeOrders(t, "ann,cup,1,895,visa,DE", "bob,cup,2,1790,visa,AQ"))
	want := "confirmed                                     1        1           8.95\n" +
		"stuck                                         1        2          17.90\n"
	if r.code != 1 || !strings.HasSuffix(r.stdout, want) {
		t.Errorf("got exit code %d and output\n%s\nwant 1 and the suffix\n%s", r.code, r.stdout, want)
	}
	for _, wantText := range []string{"orders did not finish: 1 order in progress (1 compensating, 1 stuck)", `checkout "1-0002"`} {
		if !strings.Contains(r.stderr, wantText) {
			t.Errorf("stderr lacks %q:\n%s", wantText, r.stderr)
		}
	}
}
