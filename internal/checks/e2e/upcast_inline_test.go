package e2e_test

import (
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/eventstore/postgres/postgrestest"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// inlineTabs is a store with an inline view of charges. bare appends without the view.
type inlineTabs struct {
	*testing.T
	pool *pgxpool.Pool
	bare eventstore.Appender
}

// newInlineTabs stores a first event, so that the view gets a queue.
func newInlineTabs(t *testing.T, events *eventstore.Catalog, first any) inlineTabs {
	t.Parallel()
	pool := postgrestest.New(t)
	w := inlineTabs{t, pool, livetest.Store(t, pool, postgres.Config{})}
	appendTab(t, w.bare, "1", encodeTab(t, events, first))
	return w
}

func (w inlineTabs) app(version int, events *eventstore.Catalog) *daybook.App {
	view := tabView("tabs", events, tabFold[charged]())
	if events == oldTabEvents {
		view.Folds[0] = tabFold[chargedV1]()
	}
	view.Inline, view.Version = true, version
	return apptest.New(w.T, w.pool, func(app *daybook.App) { app.Project(view) }, daybook.API)
}

func (w inlineTabs) deploy(version int, events *eventstore.Catalog) eventstore.Appender {
	w.Helper()
	app := w.app(version, events)
	livetest.Check(w, app.Migrate(w.Context()))
	return app.Store()
}

// want checks the queue of version 1 and the row of the active version.
func (w inlineTabs) want(queued int, events ...any) {
	w.Helper()
	if n := livetest.QueryValue[int](w, w.pool, "SELECT count(*) FROM daybook.projection_pending WHERE version = 1"); n != queued {
		w.Errorf("%d events are queued, want %d", n, queued)
	}
	wantTab(w.T, "the view", tab{livetest.QueryValue[string](w, w.pool, "SELECT lines FROM readmodels.tabs")}, tabOf(events...))
}

func TestInlineViewWaitsAtARenamedEventOfAnotherAppender(t *testing.T) {
	testscale.Long(t)
	w := newInlineTabs(t, oldTabEvents, chargedV1{1})
	old := w.deploy(1, oldTabEvents)
	appendTab(t, w.bare, "1", encodeTab(t, newTabEvents, charged{2}))
	appendTab(t, old, "1", encodeTab(t, oldTabEvents, chargedV1{3}))
	w.want(2, chargedV1{1})
	w.deploy(1, newTabEvents)
	w.want(0, chargedV1{1}, charged{2}, charged{300})
}

func TestInlineViewQueuesRenamedEventsOfItsNextVersion(t *testing.T) {
	testscale.Long(t)
	w := newInlineTabs(t, oldTabEvents, chargedV1{1})
	old, next := w.deploy(1, oldTabEvents), w.deploy(2, newTabEvents)
	appendTab(t, next, "1", encodeTab(t, newTabEvents, charged{2}))
	appendTab(t, old, "1", encodeTab(t, oldTabEvents, chargedV1{3}))
	appendTab(t, next, "1", encodeTab(t, newTabEvents, charged{4}))
	w.want(3, charged{100}, charged{2}, charged{300}, charged{4})
}

func TestInlineViewSkipsUnhandledPartsOfASplit(t *testing.T) {
	w := newInlineTabs(t, newTabEvents, tipped{1})
	store := w.deploy(1, newTabEvents)
	appendTab(t, w.bare, "1", encodeTab(t, newTabEvents, tipped{2}, charged{3}))
	appendTab(t, store, "1", encodeTab(t, newTabEvents, tipped{4}))
	w.want(0, charged{3})
}

func TestInlineViewIsNotBuiltPastARenamedEvent(t *testing.T) {
	w := newInlineTabs(t, newTabEvents, charged{1})
	apptest.WantError(t, w.app(1, oldTabEvents).Migrate(t.Context()), "needs a fold")
}
