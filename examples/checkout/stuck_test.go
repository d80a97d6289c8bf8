package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/examples/checkout/checkout"
	"github.com/daybook-go/daybook/examples/checkout/payment"
	"github.com/daybook-go/daybook/internal/flow"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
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
	testscale.Long(t)
	t.Parallel()
	s := newCLI(t)
	// Record a refund of one cent for each possible charge of the second order. The real refund then has a different
	// amount, so the payment aggregate refuses it.
	store, err := postgres.New(t.Context(), s.pool, postgres.Config{})
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	payments := aggregate.NewRepository(store, payment.Type)
	for attempt := range 3 {
		charge := flow.CommandID(flow.Ref{Saga: checkout.Definition.Name(), Key: "1-0002", Run: 1}, "take-payment", flow.Do, attempt+1)
		if _, err := payments.Handle(t.Context(), "1-0002", payment.GiveBack{Charge: charge.String(), Cents: 1}.Decide); err != nil {
			t.Fatal(err)
		}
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
