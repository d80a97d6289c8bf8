package e2e_test

import (
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/snapshot"
)

func TestSnapshotOfARolledBackReleaseIsNotUsed(t *testing.T) {
	testscale.Long(t)
	type paidWithFee struct {
		Amount int64
		Fee    int64 `oldcode:"ignore"`
	}
	f := newDeployFixture(t)
	var old *aggregate.Repository[int64, paidAmount]
	var next *aggregate.Repository[int64, paidWithFee]
	livetest.Check(t, apptest.New(t, f.pool, func(app *daybook.App) {
		fine := aggregate.Define("fine", func(sum int64, e paidAmount) int64 { return sum + e.Amount }, finePaid[paidAmount]())
		old = daybook.Aggregate(app, fine, app.Snapshots(snapshot.Every(100)))
	}).Migrate(t.Context()))
	livetest.Check(t, apptest.New(t, f.pool, func(app *daybook.App) {
		fine := aggregate.Define("fine", func(sum int64, e paidWithFee) int64 { return sum + e.Amount + e.Fee }, finePaid[paidWithFee]())
		next = daybook.Aggregate(app, fine, app.Snapshots(snapshot.Every(100)))
	}).Migrate(t.Context()))

	_, err := next.Handle(t.Context(), "1", func(int64) ([]paidWithFee, error) { return []paidWithFee{{100, 5}}, nil })
	livetest.Check(t, err)
	livetest.Check(t, old.Snapshots().Rebuild(t.Context(), "1"))
	if got, err := next.Load(t.Context(), "1"); err != nil || got.State != 105 {
		t.Errorf("loaded %d, %v; want 105", got.State, err)
	}
}
