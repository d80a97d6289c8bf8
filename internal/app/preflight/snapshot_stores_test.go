package preflight

import (
	"context"
	"errors"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy/erasure"
	"github.com/daybook-go/daybook/internal/command/ability"
	"github.com/daybook-go/daybook/internal/ops/findingstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/service"
	"github.com/daybook-go/daybook/snapshot"
)

// countingSnapshots counts the calls of Delete, which return err.
type countingSnapshots struct {
	snapshot.Store
	deletes int
	err     error
}

func (s *countingSnapshots) Delete(context.Context, eventstore.StreamID) error {
	s.deletes++
	return s.err
}

func testSnapshotStores(f *fixture) {
	testscale.Long(f.T)
	f.Pool = pgtest.New(f, pgtest.WithShortCaches())
	f.open()
	own := &countingSnapshots{err: errors.New("read-only")}
	stores := new(ability.SnapshotStores)
	for _, store := range []snapshot.Store{own, struct{ snapshot.Store }{own}} { // both give one finding
		stores.Add(ability.SnapshotStore{Category: "order", Store: store, Personal: func() bool { return false }})
	}
	c := f.release(func(r *Release) { r.SnapshotStores = stores })
	f.place("order", "1")
	f.passes(c, "snapshot stores")

	status, err := erasure.New(f.Pool, "daybook").Forget(f.Context(), erasure.Request{Stream: "order-1", Actor: "test", Reason: "test"})
	livetest.Check(f, err)
	// The deletion settles only when the test says so.
	completeAt := func(offset time.Duration) {
		status.CompletedAt = time.Now().Add(offset).Truncate(time.Second)
		livetest.Exec(f, f.Pool, "UPDATE daybook.erasures SET completed_at = $1", status.CompletedAt)
	}
	completeAt(time.Hour)
	f.raises(c, "snapshot stores", "snapshots-not-erased:order")

	in := c.input(Target{Pool: f.Pool})
	in.workers = new(service.Pool)
	var follower erasureFollower
	now := time.Now()
	type state struct{ cleaned, reported, listed bool }
	poll := func(when string, want state) {
		f.Helper()
		own.deletes = 0
		c.followErasures(f.Context(), in, &follower, now)
		stored, err := in.findingStore(f.Pool).Current(f.Context(), findingstore.Audit)
		livetest.Check(f, err)
		if got := (state{own.deletes > 0, len(stored) > 0, len(UnerasedSnapshots(f.Context(), f.Pool, "daybook", status)) > 0}); got != want {
			f.Errorf("%s: got %+v, want %+v", when, got, want)
		}
	}
	livetest.Exec(f, f.Pool, "ALTER TABLE daybook.shapes RENAME TO unreachable")
	poll("during a database error", state{listed: true})
	livetest.Exec(f, f.Pool, "ALTER TABLE daybook.unreachable RENAME TO shapes")
	poll("while the store fails", state{cleaned: true, reported: true, listed: true})
	own.err = nil
	poll("before the retry", state{reported: true, listed: true})
	now = now.Add(2 * settleTime)
	poll("at the retry", state{cleaned: true, listed: true})
	now = now.Add(2 * settleTime)
	poll("after the retry", state{listed: true})
	completeAt(-time.Hour)
	poll("once the deletion has settled", state{cleaned: true})

	own.err = errors.New("read-only")
	f.passes(c, "snapshot stores") // the deletion is not repeated
}
