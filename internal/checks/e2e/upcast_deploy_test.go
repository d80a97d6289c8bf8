package e2e_test

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/inbox"
	"github.com/daybook-go/daybook/projection"
)

// Events in a new format arrive before any new worker has registered, while the old process keeps running.
func TestOldWorkersLeaveNewerEventsToANewProcess(t *testing.T) {
	t.Parallel()
	testscale.Long(t)
	nextVersion := eventstore.NewCatalog(eventstore.TypeOf[charged]("tab.ordered", eventstore.Upcast(1, chargedV1.upcast)))
	for name, c := range map[string]struct {
		events    *eventstore.Catalog
		event     any
		old, next projection.Fold[string, tab]
		segments  int
		broker    bool
	}{
		"version": {nextVersion, charged{1}, tabFold[chargedV1](), tabFold[charged](), 2, false},
		"rename":  {newTabEvents, charged{1}, tabFold[chargedV1](), tabFold[charged](), 2, false},
		"split":   {newTabEvents, tipped{1}, tabFold[billed](), tabFold[tipped](), 1, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			pool, channel := pgtest.New(t), gochannel.NewGoChannel(gochannel.Config{Persistent: true}, nil)
			t.Cleanup(func() { livetest.Check(t, channel.Close()) })
			livetest.Exec(t, pool, createTabLines)
			var log livetest.LogBuffer
			deploy := func(events *eventstore.Catalog, fold projection.Fold[string, tab], logger *slog.Logger) *daybook.App {
				app, view := daybook.New(pool, daybook.Config{Lease: 2 * time.Second, Logger: logger}), tabView("tabs", events, fold)
				t.Cleanup(app.Close)
				view.Segments = c.segments
				app.Project(view)
				if c.broker {
					app.Publish("tabs", channel)
					app.Subscribe(channel, outbox.SubscriptionConfig{Topic: "tabs"})
					app.Inbox(channel, inbox.Config{Name: "inbox", Topic: "tabs"}, tabInbox(events))
				}
				return apptest.Start(t, app)
			}
			old := deploy(oldTabEvents, c.old, log.Logger())
			for id := range 8 {
				appendTab(t, old.Store(), fmt.Sprint(id), encodeTab(t, c.events, c.event))
			}
			const waiting = "waiting for a process with newer code"
			awaitHealth(t, old, true, "degraded", waiting)
			livetest.Eventually(t, "each old reader waits", func() bool {
				waits := func(name string) bool { return strings.Contains(log.String(), waiting+`: consumer: \"`+name) }
				return waits("tabs") && (!c.broker || waits("inbox"))
			}, log.String)

			deploy(c.events, c.next, slog.New(slog.NewTextHandler(t.Output(), nil)))
			livetest.Until(t, pool, "the view has every event", "SELECT count(*) = 8 FROM readmodels.tabs WHERE lines = $1", tabOf(c.event).Lines)
			if c.broker {
				livetest.Until(t, pool, "the inbox has every event", "SELECT count(*) = 8 FROM lines")
			}
			if n := livetest.QueryValue[int](t, pool, "SELECT count(*) FROM daybook.letters"); n != 0 {
				t.Errorf("got %d dead letters, want none", n)
			}
		})
	}
}

func TestNewDeploymentUnblocksWaitingProjection(t *testing.T) {
	t.Parallel()
	testscale.Long(t)
	for _, version := range []int{1, 2} { // the database fences the old worker only within its own version
		t.Run(fmt.Sprint("version ", version), func(t *testing.T) {
			t.Parallel()
			pool := pgtest.New(t)
			deploy := func(version int, events *eventstore.Catalog, h projection.Handler) *daybook.App {
				app := daybook.New(pool, daybook.Config{Lease: 2 * time.Second, Logger: slog.New(slog.NewTextHandler(t.Output(), nil))})
				t.Cleanup(app.Close)
				app.Project(projection.Projection{
					Name: "charges", Version: version, Effects: projection.FromBeginning, Events: events, Handlers: []projection.Handler{h}, Segments: 2, Tables: []string{"seen"},
					Setup: func(ctx context.Context, tx pgx.Tx) error {
						_, err := tx.Exec(ctx, "CREATE TABLE seen (id uuid PRIMARY KEY)")
						return err
					},
				})
				return app
			}
			old := apptest.Start(t, deploy(1, oldTabEvents, projection.Handle(markSeen[chargedV1])))
			next := deploy(version, newTabEvents, projection.Handle(markSeen[charged]))
			livetest.Check(t, next.Migrate(t.Context()))
			for id := range 8 {
				appendTab(t, old.Store(), fmt.Sprint(id), append(encodeTab(t, oldTabEvents, chargedV1{1}), encodeTab(t, newTabEvents, charged{1})...))
			}
			livetest.Eventually(t, "the old worker waits", func() bool { return strings.Contains(fmt.Sprint(old.Health(t.Context())), "newer code") })
			apptest.Start(t, next)
			livetest.Until(t, pool, "readers see every event", "SELECT count(*) = 16 FROM readmodels.seen")
		})
	}
}

func markSeen[E any](ctx context.Context, _ pgx.Tx, e projection.Event[E]) error {
	projection.Queue(ctx, "INSERT INTO seen VALUES ($1)", e.ID)
	return nil
}

func TestOldAndNewCodeShareAnInlineView(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	deploy := func(view projection.View[string, tab]) eventstore.Appender {
		view.Inline = true
		app := apptest.New(t, pool, func(app *daybook.App) { app.Project(view) }, daybook.API)
		livetest.Check(t, app.Migrate(t.Context()))
		return app.Store()
	}
	old := deploy(tabView("tabs", oldTabEvents, tabFold[chargedV1]()))
	appendTab(t, old, "1", encodeTab(t, oldTabEvents, chargedV1{1}))
	next := deploy(tabView("tabs", newTabEvents, tabFold[charged]()))
	appendTab(t, next, "1", encodeTab(t, newTabEvents, charged{2}))
	appendTab(t, old, "1", encodeTab(t, oldTabEvents, chargedV1{3}))
	_, err := old.Append(t.Context(), eventstore.To(eventstore.NewStreamID("tab", "1"), eventstore.AnyVersion, encodeTab(t, newTabEvents, charged{4})...))
	apptest.WantError(t, err, `"tab.charged" replaces "tab.ordered"`)
	wantTab(t, "the view", tab{livetest.QueryValue[string](t, pool, "SELECT lines FROM readmodels.tabs")}, tabOf(chargedV1{1}, charged{2}, chargedV1{3}))
}
