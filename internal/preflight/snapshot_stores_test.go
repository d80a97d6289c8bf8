package preflight

import (
	"context"
	"errors"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy/erasure"
	"github.com/daybook-go/daybook/internal/ability"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/service"
	"github.com/daybook-go/daybook/snapshot"
)

type undeletable struct{ snapshot.Store }

func (undeletable) Delete(context.Context, eventstore.StreamID) error { return errors.New("read-only") }

func testSnapshotStores(f *fixture) {
	testscale.Long(f.T)
	f.Pool = pgtest.New(f, pgtest.WithShortCaches())
	f.open()
	keptIn := func(store snapshot.Store) *Checker {
		stores := new(ability.SnapshotStores)
		stores.Add(ability.SnapshotStore{Category: "order", Store: store, Personal: func() bool { return false }})
		return f.release(func(r *Release) { r.SnapshotStores = stores })
	}
	failing := keptIn(undeletable{f.Store.Snapshots()})
	f.place("order", "1")
	f.passes(failing, "snapshot stores")

	status, err := erasure.New(f.Pool, "daybook").Forget(f.Context(), erasure.Request{Stream: "order-1", Actor: "test", Reason: "test"})
	livetest.Check(f, err)
	wantUnerased := func(want int) {
		f.Helper()
		if got := UnerasedSnapshots(f.Context(), f.Pool, "daybook", status); len(got) != want {
			f.Errorf("got the places %q, want %d", got, want)
		}
	}
	wantUnerased(1)

	in := failing.input(Target{Pool: f.Pool})
	in.workers = new(service.Pool)
	livetest.Exec(f, f.Pool, "ALTER TABLE daybook.shapes RENAME TO unreachable")
	if seen := failing.followErasures(f.Context(), in, time.Time{}); !seen.IsZero() {
		f.Error("an erasure counts as seen, although a database error kept it from being applied")
	}
	livetest.Exec(f, f.Pool, "ALTER TABLE daybook.unreachable RENAME TO shapes")
	if seen := failing.followErasures(f.Context(), in, time.Time{}); !seen.Equal(status.CompletedAt) {
		f.Errorf("the next poll has seen %v, want %v", seen, status.CompletedAt)
	}

	f.raises(failing, "snapshot stores", "snapshots-not-erased:order")
	f.passes(keptIn(struct{ snapshot.Store }{f.Store.Snapshots()}), "snapshot stores")
	f.passes(failing, "snapshot stores") // the deletion is not repeated
	wantUnerased(0)
}
