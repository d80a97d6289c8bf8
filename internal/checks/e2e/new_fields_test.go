package e2e_test

import (
	"errors"
	"slices"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

// These types are one event in three releases, and a consumer's part of it.
type (
	withdrawnFirst    struct{ Cents int64 }
	withdrawnUntagged struct{ Cents, Fee int64 }
	withdrawnWithFee  struct {
		Cents int64
		Fee   int64  `oldcode:"wait"`
		Note  string `oldcode:"ignore"`
	}
	withdrawnCents struct{ Cents int64 }
)

func TestOldReleaseNeverDropsAFieldThatItNeeds(t *testing.T) {
	f := newDeployFixture(t)
	ctx := t.Context()
	oldEvents, newEvents := finePaid[withdrawnFirst](), finePaid[withdrawnWithFee]()
	var fines *aggregate.Repository[withdrawnFirst, withdrawnFirst]
	oldRelease := func(app *daybook.App) {
		fines = daybook.Aggregate(app, aggregate.Define("fine", func(_, e withdrawnFirst) withdrawnFirst { return e }, oldEvents))
		app.Project(tabView("whole", oldEvents, tabFold[withdrawnFirst]()), tabView("part", finePaid[withdrawnCents](), tabFold[withdrawnCents]()))
	}
	old := apptest.Start(t, f.newApp(daybook.Config{}, oldRelease))

	f.wantMigrateRefused("`oldcode:\"wait\"`", withAggregate[withdrawnUntagged]("fine", "fine.paid"))
	livetest.Check(t, f.migrate(withAggregate[withdrawnWithFee]("fine", "fine.paid")))
	write := func(e withdrawnWithFee) string {
		w := f.encode(newEvents, e)
		_, err := f.store.Append(ctx, w)
		livetest.Check(t, err)
		return w.Stream.ID
	}
	_, err := fines.Load(ctx, write(withdrawnWithFee{Cents: 1, Note: "tea"}))
	livetest.Check(t, err)
	livetest.Until(t, f.pool, "the old view ignores the note", "SELECT count(*) = 1 FROM readmodels.whole")

	if _, err = fines.Load(ctx, write(withdrawnWithFee{Cents: 2, Fee: 30})); !errors.Is(err, eventstore.ErrNewerVersion) || !aggregate.IsTransient(err) {
		t.Errorf("got %v, want a newer version, which is retryable", err)
	}
	awaitHealth(t, old, true, "degraded", "waiting for a process with newer code")
	livetest.Until(t, f.pool, "the subset goes on", "SELECT count(*) = 2 FROM readmodels.part")
	if livetest.QueryValue[bool](t, f.pool, "SELECT (SELECT count(*) > 1 FROM readmodels.whole) OR EXISTS (SELECT FROM daybook.letters)") {
		t.Error("the old view has not waited at the fee")
	}
	found, err := old.Findings(ctx)
	if err != nil || slices.ContainsFunc(found, func(one daybook.Finding) bool { return one.Code == "unreadable-events" }) {
		t.Errorf("got the findings %v, %v, want none for a declared field", found, err)
	}
	livetest.Check(t, f.migrate(oldRelease)) // a rollback
}
