package e2e_test

import (
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// inlineFixture is a database with an inline view of charges. plainStore appends without updating the view.
type inlineFixture struct {
	*testing.T
	pool       *pgxpool.Pool
	plainStore eventstore.Appender
}

// newInlineFixture stores one event before the view is installed, so that the view gets a queue of pending events. It
// marks the test as parallel.
func newInlineFixture(t *testing.T, events *eventstore.Catalog, first any) inlineFixture {
	t.Parallel()
	pool := pgtest.New(t)
	f := inlineFixture{t, pool, livetest.Store(t, pool, pgstore.Config{})}
	appendTab(t, f.plainStore, "1", encodeTab(t, events, first))
	return f
}

func (f inlineFixture) app(version int, events *eventstore.Catalog) *daybook.App {
	view := tabView("tabs", events, tabFold[charged]())
	if events == oldTabEvents {
		view.Folds[0] = tabFold[chargedV1]()
	}
	view.Inline, view.Version, view.CompatibleWith = true, version, version-1
	return apptest.New(f.T, f.pool, func(app *daybook.App) { app.Project(view) }, daybook.API)
}

func (f inlineFixture) deploy(version int, events *eventstore.Catalog) eventstore.Appender {
	f.Helper()
	app := f.app(version, events)
	livetest.Check(f, app.Migrate(f.Context()))
	return app.Store()
}

// want checks the number of events queued for version 1, and the row of the active version.
func (f inlineFixture) want(queued int, events ...any) {
	f.Helper()
	if n := livetest.QueryValue[int](f, f.pool, "SELECT count(*) FROM daybook.projection_pending WHERE version = 1"); n != queued {
		f.Errorf("%d events are queued, want %d", n, queued)
	}
	wantTab(f.T, "the view", tab{livetest.QueryValue[string](f, f.pool, "SELECT lines FROM readmodels.tabs")}, tabOf(events...))
}

func TestInlineViewWaitsAtARenamedEventOfAnotherAppender(t *testing.T) {
	testscale.Long(t)
	f := newInlineFixture(t, oldTabEvents, chargedV1{1})
	old := f.deploy(1, oldTabEvents)
	appendTab(t, f.plainStore, "1", encodeTab(t, newTabEvents, charged{2}))
	appendTab(t, old, "1", encodeTab(t, oldTabEvents, chargedV1{3}))
	f.want(2, chargedV1{1})
	f.deploy(1, newTabEvents)
	f.want(0, chargedV1{1}, charged{2}, charged{300})
}

func TestInlineViewQueuesRenamedEventsOfItsNextVersion(t *testing.T) {
	testscale.Long(t)
	f := newInlineFixture(t, oldTabEvents, chargedV1{1})
	old, next := f.deploy(1, oldTabEvents), f.deploy(2, newTabEvents)
	appendTab(t, next, "1", encodeTab(t, newTabEvents, charged{2}))
	appendTab(t, old, "1", encodeTab(t, oldTabEvents, chargedV1{3}))
	appendTab(t, next, "1", encodeTab(t, newTabEvents, charged{4}))
	f.want(3, charged{100}, charged{2}, charged{300}, charged{4})
}

func TestInlineViewSkipsUnhandledPartsOfASplit(t *testing.T) {
	f := newInlineFixture(t, newTabEvents, tipped{1})
	store := f.deploy(1, newTabEvents)
	appendTab(t, f.plainStore, "1", encodeTab(t, newTabEvents, tipped{2}, charged{3}))
	appendTab(t, store, "1", encodeTab(t, newTabEvents, tipped{4}))
	f.want(0, charged{3})
}

func TestInlineViewIsNotBuiltPastARenamedEvent(t *testing.T) {
	f := newInlineFixture(t, newTabEvents, charged{1})
	apptest.WantError(t, f.app(1, oldTabEvents).Migrate(t.Context()), "needs a fold")
}
