package main

import (
	"strings"
	"testing"

	"github.com/daybook-go/daybook/examples/checkout/checkout"
	"github.com/daybook-go/daybook/examples/checkout/provider"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// A provider that needs longer than gatewayTimeout for every charge, as on a busy machine, changes no outcome.
func TestSlowProviderChangesNoOutcome(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	s := newShell(t)
	if _, err := provider.Open(t.Context(), s.pool, provider.Config{}); err != nil {
		t.Fatal(err)
	}
	const slow = `
CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(2.5); RETURN NEW; END';
CREATE TRIGGER slow BEFORE INSERT ON payment_provider.charges FOR EACH ROW WHEN (NEW.cents > 0) EXECUTE FUNCTION slow()`
	if _, err := s.pool.Exec(t.Context(), slow); err != nil {
		t.Fatal(err)
	}
	s.must(t, orders(t, "ann,cup,1,895,visa,DE", "bob,cup,1,895,declined,DE"))
	if ends := s.ends(t, 1); !strings.HasSuffix(ends["0001"], "confirmed ") || !strings.HasSuffix(ends["0002"], checkout.Declined) {
		t.Errorf("the orders ended as %q", ends)
	}
}
