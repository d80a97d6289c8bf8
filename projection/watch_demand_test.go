package projection

import (
	"context"
	"testing"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/demand"
)

func TestWatchersAttendTheirViewFromTheStart(t *testing.T) {
	t.Parallel()
	async, inline := tallyView(1), tallyView(1)
	inline.Name, inline.Inline = "inline", true
	owner := pgtest.New(t)
	livetest.Check(t, Install(t.Context(), owner, async, inline))
	pool, heard := livetest.HearDemands(t, owner, nil)
	startWatch(t, pool, inline, "a").wantError(ErrNotFound)
	startWatch(t, pool, async, "a").wantError(ErrNotFound)
	if got := heard.Take(); got != async.Name {
		t.Errorf("asked %q, want %q", got, async.Name)
	}
}

// The watchers' pool may lead to a standby.
func TestWatchersKeepAskingThroughTheStoreOfTheirProcess(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	v := tallyView(1)
	w := newFixture(t, v)
	primary, heard := livetest.HearDemands(t, w.pool, nil)
	livetest.Start(t, func(ctx context.Context) error {
		new(demand.Board).Run(ctx, primary, "daybook", w.store.Epoch(), func(error) {})
		return nil
	})
	startWatch(t, w.pool, v, "a").wantError(ErrNotFound)
	for range 2 {
		livetest.Eventually(t, "the store sends a demand", func() bool { return heard.Take() == v.Name })
	}
}
