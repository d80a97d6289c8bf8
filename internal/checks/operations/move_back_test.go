package operations

import (
	"context"
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/schema"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestTenantMovesThereAndBack(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newWorld(t, withTenants)
	acme := w.tenants[0]
	w.fill()
	w.apply(move)
	for range 2 { // the second call has nothing to do
		livetest.Check(t, w.shards.Move(t.Context(), acme.name, "s1"))
	}
	acme.shard = "s1"
	acme.wantGone(w.shops["s2"].pool, schema.Move)
	w.applied = nil // back on its first shard, the tenant differs in nothing from the twin
	w.continueWork()
	w.compare()

	// One more move meets a client that keeps writing, and a slot of the daily job.
	var written []string
	var refused bool
	stop := livetest.Start(t, func(ctx context.Context) error {
		pace := time.NewTicker(100 * time.Millisecond)
		defer pace.Stop()
		for ; ctx.Err() == nil && len(written) < 2000; <-pace.C {
			id := fmt.Sprint("writer", len(written))
			_, err := w.shards.Send(acme.ctx(), id, acme.newDeposit(id, id), bus.WithKey(id))
			switch {
			case err == nil:
				written = append(written, id)
			case eventstore.IsRetryable(err):
				refused = true
				w.outside.advanceTo(2 * day)
			default:
				return err
			}
		}
		return nil
	})
	livetest.Check(t, w.shards.Move(t.Context(), acme.name, "s2"))
	stop()
	if !refused {
		t.Fatal("the client never met the move")
	}
	w.catchUp()
	clear(acme.facts)
	w.noteEffects("moving")
	want := facts{"moving/effects/invoice": "day 3"}
	for _, id := range written {
		want["moving/effects/call for "+id] = "bob@example.com"
		want["moving/effects/mail for "+id] = "bob@example.com"
		want["moving/effects/published "+id] = "version 1"
	}
	if !maps.Equal(acme.facts, want) {
		t.Errorf("got the effects %v, want %v", acme.facts, want)
	}
	receipts := livetest.QueryColumn[string](t, w.shops["s2"].pool, "SELECT account FROM readmodels.receipts WHERE account LIKE 'writer%'")
	if len(receipts) != len(written) {
		t.Errorf("%d commands succeeded, and these took effect: %s", len(written), strings.Join(receipts, " "))
	}
}
