package e2e_test

import (
	"errors"
	"strconv"
	"sync/atomic"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/internal/ops/findingstore"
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
	r := fineRelease{deployFixture: f}
	r.app = f.newApp(daybook.Config{Roles: roles}, func(app *daybook.App) {
		r.fines = daybook.Aggregate(app, aggregate.Define("fine", evolve, finePaid[paidAmount]()), app.Snapshots(snapshot.Every(1)))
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
	if next.wantTotal(0, 5); f.countSnapshots() > 0 {
		t.Error("snapshots that were not sampled remain")
	}
	wantStored := func() {
		t.Helper()
		if stored, err := findingstore.List(t.Context(), f.pool, "daybook"); err != nil || len(stored) != 1 || stored[0].ID() != "stale-snapshots:fine" {
			t.Errorf("stored findings %v, error %v", stored, err)
		}
	}
	wantStored()
	if found, err := old.app.Findings(t.Context()); err != nil || len(found) != 1 { // acts as another process of the same executable
		t.Errorf("findings %v, error %v", found, err)
	}
	wantStored()
	for total := int64(6); total < 10; total += 2 { // a rolling deployment, or a rollback
		old.pay(1, paidAmount{1})
		next.wantTotal(1, total)
		next.pay(1, paidAmount{1})
		old.wantTotal(1, -total-1)
	}
}

func TestRunningAppDiscardsStaleSnapshots(t *testing.T) {
	testscale.Long(t)
	f := newDeployFixture(t)
	var sign atomic.Int64
	evolve := func(sum int64, e paidAmount) int64 { return sum + sign.Load()*e.Amount }
	sign.Store(-1)
	old := f.newRelease(evolve)
	for id := range 3 {
		old.pay(id, paidAmount{5})
	}
	if found, err := old.app.Findings(t.Context()); err != nil || len(found) > 0 || f.countSnapshots() != 3 {
		t.Fatalf("correct snapshots: %d remain, findings %v, error %v", f.countSnapshots(), found, err)
	}
	sign.Store(1)
	next := f.newRelease(evolve)
	apptest.Start(t, next.app)
	livetest.Until(t, f.pool, "the finding is stored", "SELECT EXISTS (SELECT FROM daybook.findings f WHERE f::text LIKE '%stale-snapshots%')")
	for id := range 3 {
		next.wantTotal(id, 5)
	}
}

func TestSnapshotAuditSkipsStreamThatPanics(t *testing.T) {
	testscale.Long(t)
	f := newDeployFixture(t)
	f.newRelease(func(int64, paidAmount) int64 { return 1 }).pay(1, paidAmount{})
	broken := f.newRelease(func(int64, paidAmount) int64 { panic("bug") })
	if found, err := broken.app.Findings(t.Context()); err != nil || len(found) > 0 || f.countSnapshots() != 1 {
		t.Errorf("%d snapshots remain, findings %v, error %v", f.countSnapshots(), found, err)
	}
	apptest.WantError(t, errors.New(f.log.String()), "could not be audited", "fine-1")
}

func TestSnapshotAuditsOfANewBuildAreBounded(t *testing.T) {
	testscale.Long(t)
	const streams, length = 40, 1000
	f := newDeployFixture(t)
	var folded atomic.Int64
	old := f.newRelease(func(sum int64, _ paidAmount) int64 { return sum + 1 })
	next := f.newRelease(func(sum int64, _ paidAmount) int64 { folded.Add(1); return sum + 1 })
	var ids []string
	for id := range streams {
		old.pay(id, make([]paidAmount, length)...)
		ids = append(ids, strconv.Itoa(id), strconv.Itoa(id))
	}
	for id := range streams {
		next.wantTotal(id, length)
	}
	if n := folded.Swap(0); n != 10_000 {
		t.Errorf("loads replayed %d events, want 10000", n)
	}
	if stale, err := next.fines.Snapshots().Audit(t.Context(), ids...); stale || err != nil || folded.Load() != 50_000 || f.countSnapshots() != streams {
		t.Errorf("the audit replayed %d events and left %d snapshots: stale %t, error %v", folded.Load(), f.countSnapshots(), stale, err)
	}
}
