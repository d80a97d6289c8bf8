package failover

import (
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/internal/ops/findingstore"
	"github.com/daybook-go/daybook/internal/store/losses"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/projection"
)

// wantLosses waits until the store has recorded that many seen and merely suspected losses.
func (c *cluster) wantLosses(seen, suspected int) (all []findingstore.Stored) {
	c.t.Helper()
	livetest.Eventually(c.t, "the findings about lost commits", func() bool {
		var err error
		all, err = findingstore.Losses(c.t.Context(), c.pool, "daybook")
		check(c.t, err)
		proven := slices.DeleteFunc(slices.Clone(all), func(f findingstore.Stored) bool { return f.Suspicion })
		return len(proven) == seen && len(all) == seen+suspected
	})
	return all
}

// index is a mirror's target that ignores lower revisions.
type index struct {
	mu   sync.Mutex
	rows map[string]projection.Change[string, balance]
}

func (x *index) apply(_ context.Context, batch []projection.Change[string, balance]) error {
	x.mu.Lock()
	defer x.mu.Unlock()
	for _, c := range batch {
		if c.Revision >= x.rows[c.Key].Revision {
			x.rows[c.Key] = c
		}
	}
	return nil
}

func (x *index) deleteBelow(revision int64) {
	x.mu.Lock()
	defer x.mu.Unlock()
	maps.DeleteFunc(x.rows, func(_ string, c projection.Change[string, balance]) bool { return c.Revision < revision })
}

func (x *index) want(t *testing.T, when string, want map[string]int64) {
	t.Helper()
	x.mu.Lock()
	defer x.mu.Unlock()
	got := map[string]int64{}
	for key, c := range x.rows {
		if !c.Deleted {
			got[key] = c.State.Cents
		}
	}
	if !maps.Equal(got, want) {
		t.Fatalf("%s, the target has %v, want %v", when, got, want)
	}
}

type deposit struct{ Cents int64 }

// The test follows docs/operations/failover.md.
func TestRecipeRepairsAMirrorAfterLostCommits(t *testing.T) {
	c := newCluster(t)
	ctx, cancel := context.WithTimeout(t.Context(), 5*timeout)
	defer cancel()
	view := projection.View[string, balance]{Name: "balances", Version: 1, Events: catalog, Folds: []projection.Fold[string, balance]{
		projection.On(func(e projection.Event[deposited]) string { return e.Stream.ID },
			func(b balance, e projection.Event[deposited]) balance { return b.evolve(e.Payload) }),
	}}
	target := &index{rows: map[string]projection.Change[string, balance]{}}
	search := projection.NewMirror("search", view, target.apply)
	app := daybook.New(c.pool, daybook.Config{Lease: lease, Logger: new(livetest.LogBuffer).Logger()})
	accounts := daybook.Aggregate(app, aggregate.Define("account", balance.evolve, catalog))
	daybook.Command(app, "deposit", accounts, func(d deposit, _ balance) ([]deposited, error) { return []deposited{deposited(d)}, nil })
	app.Project(view)
	app.Mirror(search)
	check(t, app.Migrate(ctx))
	livetest.Start(t, func(ctx context.Context) error { return app.Run(ctx) })
	send := func(ids ...string) {
		for _, id := range ids {
			_, err := app.Send(ctx, id, deposit{1})
			check(t, err)
		}
		check(t, app.WaitIdle(ctx))
	}

	standby := c.standby(nil)
	send("same", "newer", "deleted")
	c.disconnect(standby)
	send("newer", "extra")
	_, err := app.DeleteStream(ctx, account.Stream("deleted"), "ann", "request")
	check(t, err)
	check(t, app.WaitIdle(ctx))
	c.promote(standby)

	loss := c.wantLosses(1, 0)[0]
	if loss.Accepted || !strings.Contains(loss.Cause, "mirrors: search") {
		t.Errorf("got %v, want an open finding that names the mirror", loss.Finding)
	}
	check(t, app.WaitIdle(ctx))
	target.want(t, "after the failover", map[string]int64{"same": 1, "newer": 2, "extra": 1})

	revision := livetest.QueryValue[int64](t, c.pool, "SELECT (extract(epoch FROM now()) * 1e6)::bigint")
	check(t, search.Resend(ctx, c.pool))
	send("later")
	target.deleteBelow(revision)
	target.want(t, "after the recipe", map[string]int64{"same": 1, "newer": 1, "deleted": 1, "later": 1})

	_, err = losses.Accept(ctx, c.pool, "daybook", loss.Subject)
	check(t, err)
	if loss = c.wantLosses(1, 0)[0]; !loss.Accepted {
		t.Errorf("%v is still open", loss.Finding)
	}
}
