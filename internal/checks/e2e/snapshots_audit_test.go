package e2e_test

import (
	"strconv"
	"sync/atomic"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/snapshot"
)

// fineRelease is a release of an App whose fine aggregate takes a snapshot after every command.
type fineRelease struct {
	deployFixture
	app   *daybook.App
	fines *aggregate.Repository[int64, paidAmount]
}

func (f deployFixture) newRelease(evolve func(int64, paidAmount) int64, roles ...daybook.Role) fineRelease {
	return f.newReleaseWith(snapshot.Every(1), evolve, roles...)
}

func (f deployFixture) newReleaseWith(policy snapshot.Policy, evolve func(int64, paidAmount) int64, roles ...daybook.Role) fineRelease {
	r := fineRelease{deployFixture: f}
	r.app = f.newApp(daybook.Config{Roles: roles}, func(app *daybook.App) {
		r.fines = daybook.Aggregate(app, aggregate.Define("fine", evolve, finePaid[paidAmount]()), app.Snapshots(policy))
	})
	return r
}

func (r fineRelease) pay(id int, amounts ...paidAmount) {
	_, err := r.fines.Handle(r.Context(), strconv.Itoa(id), func(int64) ([]paidAmount, error) { return amounts, nil })
	livetest.Check(r, err)
	livetest.Check(r, r.fines.Snapshots().Drain(r.Context()))
}

func (r fineRelease) wantTotal(id int, total int64) {
	r.Helper()
	if got, err := r.fines.Load(r.Context(), strconv.Itoa(id)); err != nil || got.State != total {
		r.Errorf("fine %d is %d (error %v), want %d", id, got.State, err, total)
	}
}

func (f deployFixture) countSnapshots() int {
	return livetest.QueryValue[int](f, f.pool, "SELECT count(*) FROM daybook.stream_snapshots")
}

func TestEachBuildLoadsTheStateOfItsOwnEvolve(t *testing.T) {
	testscale.Long(t)
	f := newDeployFixture(t)
	old := f.newRelease(func(sum int64, e paidAmount) int64 { return sum - e.Amount }, daybook.API)
	next := f.newRelease(func(sum int64, e paidAmount) int64 { return sum + e.Amount }, daybook.API)
	for id := range 3 {
		old.pay(id, paidAmount{5})
	}
	// Snapshots from earlier Daybook versions have no build ID.
	livetest.Exec(t, f.pool, "UPDATE daybook.stream_snapshots SET content_type = split_part(content_type, ';', 1) WHERE stream_id = 'fine-0'")
	next.wantTotal(0, 5)
	for total := int64(6); total < 10; total += 2 { // a rolling deployment, or a rollback
		old.pay(1, paidAmount{1})
		next.wantTotal(1, total)
		next.pay(1, paidAmount{1})
		old.wantTotal(1, -total-1)
	}
}

func TestEverySnapshotOfAnotherBuildIsComparedOnce(t *testing.T) {
	const streams, length = 70, 3
	f := newDeployFixture(t)
	var folded atomic.Int64
	old := f.newRelease(func(sum int64, e paidAmount) int64 { return sum + min(e.Amount, 100) })
	next := f.newRelease(func(sum int64, e paidAmount) int64 { folded.Add(1); return sum + e.Amount })
	for id := range streams {
		old.pay(id, paidAmount{1}, paidAmount{2}, paidAmount{3})
	}
	old.pay(streams, paidAmount{500}) // the only stream that the correction affects
	for _, want := range []int64{streams * length, 0} {
		folded.Store(0)
		for id := range streams {
			next.wantTotal(id, 6)
		}
		if n := folded.Load(); n != want {
			t.Errorf("the loads folded %d events, want %d", n, want)
		}
		next.wantTotal(streams, 500)
	}
	next.pay(streams, paidAmount{1})
	folded.Store(0)
	if next.wantTotal(streams, 501); folded.Load() != 0 {
		t.Error("the stale snapshot was not replaced")
	}
}

func TestMatchOfOneBuildProvesNothingForAnother(t *testing.T) {
	f := newDeployFixture(t)
	first := f.newRelease(func(sum int64, e paidAmount) int64 { return sum + e.Amount })
	second := f.newRelease(func(sum int64, e paidAmount) int64 { return e.Amount + sum })
	faulty := f.newRelease(func(sum int64, e paidAmount) int64 { return sum - e.Amount })
	first.pay(1, paidAmount{5})
	second.wantTotal(1, 5)
	livetest.Check(t, faulty.fines.Snapshots().Rebuild(t.Context(), "1"))
	second.wantTotal(1, 5)
}

func TestBuildsThatTakeTurnsContinueFromTheirOwnSnapshots(t *testing.T) {
	f := newDeployFixture(t)
	var folded atomic.Int64
	old := f.newRelease(func(sum int64, _ paidAmount) int64 { return sum + 1 })
	next := f.newRelease(func(sum int64, _ paidAmount) int64 { folded.Add(1); return sum + 1 })
	next.pay(1, make([]paidAmount, 50)...)
	old.pay(1, paidAmount{})
	folded.Store(0)
	if next.wantTotal(1, 51); folded.Load() != 1 {
		t.Errorf("the load folded %d events, want 1", folded.Load())
	}
}

func TestRevisionTrustsTheSnapshotsOfOtherBuilds(t *testing.T) {
	f := newDeployFixture(t)
	var folded atomic.Int64
	revised := func(revision int, evolve func(int64, paidAmount) int64) fineRelease {
		policy := snapshot.Every(1)
		policy.Revision = revision
		return f.newReleaseWith(policy, evolve)
	}
	counting := func(sum int64, e paidAmount) int64 { folded.Add(1); return sum + e.Amount }
	revised(1, func(sum int64, e paidAmount) int64 { return sum + e.Amount }).pay(1, paidAmount{5})
	for revision, want := range map[int]int64{1: 0, 2: 1} {
		folded.Store(0)
		if revised(revision, counting).wantTotal(1, 5); folded.Load() != want {
			t.Errorf("revision %d folded %d events, want %d", revision, folded.Load(), want)
		}
	}
}

func TestAuditDropsStaleSnapshots(t *testing.T) {
	f := newDeployFixture(t)
	old := f.newRelease(func(int64, paidAmount) int64 { return 1 })
	old.pay(1, paidAmount{})
	old.pay(2, paidAmount{})
	_, err := f.newRelease(func(int64, paidAmount) int64 { panic("bug") }).fines.Snapshots().Audit(t.Context(), "1")
	apptest.WantError(t, err, "fine-1", "bug")
	if stale, err := old.fines.Snapshots().Audit(t.Context(), "1", "2"); stale || err != nil || f.countSnapshots() != 2 {
		t.Errorf("correct snapshots: %d remain, stale %t, error %v", f.countSnapshots(), stale, err)
	}
	next := f.newRelease(func(int64, paidAmount) int64 { return 2 })
	if stale, err := next.fines.Snapshots().Audit(t.Context(), "1"); !stale || err != nil || f.countSnapshots() != 0 {
		t.Errorf("stale snapshots: %d remain, stale %t, error %v", f.countSnapshots(), stale, err)
	}
}
