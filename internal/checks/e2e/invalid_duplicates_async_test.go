package e2e_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

func TestInvalidDuplicateOfAnAsynchronousRequest(t *testing.T) {
	t.Parallel()
	forEachQuoteDesk(t, func(t *testing.T, d *quoteDesk) {
		const async = "respond-async"
		sent := d.post(t, "ada", "sent", "")
		queued := d.post(t, "ada", "queued", async)
		d.wantPayments(t, 2)
		d.lapse()
		if again := d.post(t, "ada", "queued", async); again != queued || !strings.HasPrefix(again, "202 /operations/") {
			t.Errorf("got %q, want %q", again, queued)
		}
		if again := d.post(t, "ada", "sent", async); sent != "200 1" || !strings.HasPrefix(again, "202 ") {
			t.Errorf("got %q and then %q, want 200 1 and an operation", sent, again)
		}
		others := []string{d.post(t, "bob", "queued", async), d.post(t, "ada", "new", async)}
		d.command.Cents++
		if got := strings.Join(append(others, d.post(t, "ada", "queued", async)), " "); got != "422 422 422" {
			t.Errorf("got %s for another caller, key and command, want 422 for each", got)
		}
		d.wantPayments(t, 2)
	})
}

func TestInvalidDuplicateOfAnotherTenant(t *testing.T) {
	t.Parallel()
	forEachQuoteDesk(t, func(t *testing.T, d *quoteDesk) {
		if d.tenant == "" {
			return
		}
		livetest.Check(t, d.Tenants().Add(t.Context(), "other"))
		opts := []bus.SendOption{bus.InScope("shared"), bus.WithKey("k")}
		_, err := d.Enqueue(d.ctx, "1", d.command, opts...)
		livetest.Check(t, err)
		d.wantPayments(t, 1)
		d.lapse()
		for _, tenant := range []string{"other", "unknown", ""} {
			ctx := eventstore.WithMetadata(t.Context(), eventstore.Metadata{Tenant: tenant, Actor: "ada"})
			if _, err := d.Enqueue(ctx, "1", d.command, opts...); !errors.Is(err, errQuoteLapsed) {
				t.Errorf("tenant %q: got %v, want an invalid command", tenant, err)
			}
		}
	})
}
