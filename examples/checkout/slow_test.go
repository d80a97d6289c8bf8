package main

import (
	"strings"
	"testing"

	"github.com/daybook-go/daybook/examples/checkout/checkout"
	"github.com/daybook-go/daybook/examples/checkout/provider"
	"github.com/daybook-go/daybook/examples/shared/exampletest"
)

// The outcomes stay the same if every charge takes longer than gatewayTimeout, as it may on a busy machine.
func TestSlowProviderChangesNoOutcome(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	s := newCLI(t)
	if _, err := provider.Open(t.Context(), s.pool, provider.Config{}); err != nil {
		t.Fatal(err)
	}
	const slow = `
CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(2.5); RETURN NEW; END';
CREATE TRIGGER slow BEFORE INSERT ON payment_provider.charges FOR EACH ROW WHEN (NEW.cents > 0) EXECUTE FUNCTION slow()`
	if _, err := s.pool.Exec(t.Context(), slow); err != nil {
		t.Fatal(err)
	}
	s.mustRun(t, writeOrders(t, "ann,cup,1,895,visa,DE", "bob,cup,1,895,declined,DE"))
	if got := s.byPosition(t, 1); !strings.HasSuffix(got["0001"], "confirmed ") || !strings.HasSuffix(got["0002"], checkout.Declined) {
		t.Errorf("got outcomes %q, want one confirmed and one declined", got)
	}
}
