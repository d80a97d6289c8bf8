package laws

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
)

type (
	paidEuros struct{ Euros int }
	paidCents struct{ Cents int }
	refunded  struct{ Euros int }
)

func sumOf[E any](amount func(E) int) projection.Fold[string, int] {
	return projection.On(projection.ByStream, func(sum int, e projection.Event[E]) int { return sum + amount(e.Payload) })
}

func viewOf(name string, events *eventstore.Catalog, folds ...projection.Fold[string, int]) projection.View[string, int] {
	return projection.View[string, int]{Name: name, Version: 1, Events: events, Folds: folds}
}

func TestMigrateRefusesTheCorrectionOfARareFold(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	events := eventstore.NewCatalog(eventstore.TypeOf[paidEuros]("paid"), eventstore.TypeOf[refunded]("refunded"))
	release := func(number, sign int) *daybook.App {
		return newRelease(t, pool, number, "", viewOf("balance", events,
			sumOf(func(e paidEuros) int { return e.Euros }), sumOf(func(e refunded) int { return sign * e.Euros })))
	}
	old := apptest.Start(t, release(1, 1))
	for id := range 200 {
		appendEvents(t.Context(), t, old, events, fmt.Sprintf("%03d", id), paidEuros{500})
	}
	appendEvents(t.Context(), t, old, events, "100", refunded{7})
	livetest.Check(t, apptest.WaitIdle(t, old))

	apptest.WantError(t, release(2, -1).Migrate(t.Context()), "1 of 101 sampled rows differ", "raise its Version")
	livetest.Check(t, release(3, 1).Migrate(t.Context()))
}

func TestMigrateAsksAboutANewUpcaster(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	euros := eventstore.NewCatalog(eventstore.TypeOf[paidEuros]("paid"))
	cents := eventstore.NewCatalog(eventstore.TypeOf[paidCents]("paid",
		eventstore.Upcast(1, func(p paidEuros) (paidCents, error) { return paidCents{100 * p.Euros}, nil })))
	handlers := func(events *eventstore.Catalog, handler projection.Handler) projection.Projection {
		return projection.Projection{
			Name: "payments", Version: 1, Events: events, Tables: []string{"payments"}, Handlers: []projection.Handler{handler},
			Setup: func(ctx context.Context, tx pgx.Tx) error {
				_, err := tx.Exec(ctx, "CREATE TABLE payments (amount bigint)")
				return err
			},
		}
	}
	old := apptest.Start(t, newRelease(t, pool, 1, "",
		viewOf("raw", euros, sumOf(func(e paidEuros) int { return e.Euros })),
		viewOf("converted", euros, sumOf(func(e paidEuros) int { return 100 * e.Euros })),
		handlers(euros, projection.Handle(func(ctx context.Context, tx pgx.Tx, e projection.Event[paidEuros]) error {
			_, err := tx.Exec(ctx, "INSERT INTO payments VALUES ($1)", e.Payload.Euros)
			return err
		}))))
	appendEvents(t.Context(), t, old, euros, "1", paidEuros{5})
	livetest.Check(t, apptest.WaitIdle(t, old))

	inCents := sumOf(func(e paidCents) int { return e.Cents })
	raw, converted := viewOf("raw", cents, inCents), viewOf("converted", cents, inCents)
	payments := handlers(cents, projection.Handle(func(ctx context.Context, tx pgx.Tx, e projection.Event[paidCents]) error {
		_, err := tx.Exec(ctx, "INSERT INTO payments VALUES ($1)", e.Payload.Cents/100)
		return err
	}))
	err := newRelease(t, pool, 2, "", raw, converted, payments).Migrate(t.Context())
	apptest.WantError(t, err, "view-differs-from-replay:raw", `"paid" through a new Upcast`, "rows-change:payments")
	if strings.Contains(fmt.Sprint(err), "converted") {
		t.Errorf("a view whose rows stay the same is refused: %v", err)
	}
	raw.Version, raw.CompatibleWith = 2, projection.NoVersion
	livetest.Check(t, newRelease(t, pool, 3, "rows-change:payments", raw, converted, payments).Migrate(t.Context()))
	livetest.Check(t, newRelease(t, pool, 4, "", raw, converted, payments).Migrate(t.Context()))
}

func documentOf[D any]() projection.View[string, struct{ Doc D }] {
	type row = struct{ Doc D }
	return projection.View[string, row]{Name: "documents", Version: 1, Events: viewsCatalog, Folds: []projection.Fold[string, row]{
		projection.On(projection.ByStream, func(r row, _ projection.Event[viewsEvent]) row { return r }),
	}}
}

func TestChangedViewsAreRefusedBeforeTheUpgrade(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	changed, raised := viewsRelease{version: 1, factor: 1}.view(), viewsRelease{version: 1, factor: 1}.view()
	raised.Name = "raised"
	old := apptest.Start(t, newRelease(t, pool, 1, "", changed, raised, documentOf[struct{ Sum int }]()))
	appendEvents(t.Context(), t, old, viewsCatalog, "1", viewsEvent{N: 7})
	livetest.Check(t, apptest.WaitIdle(t, old))
	old.Close()
	livetest.Exec(t, pool, `
DELETE FROM daybook.migrations WHERE version > 70;
ALTER TABLE daybook.projection_versions DROP compatible_with, DROP loses_details, DROP corrected_by;
ALTER TABLE daybook.projection_versions RENAME partition_rule TO key_rule`) // as in release 0.7

	changed, raised.Version = viewsRelease{version: 1, factor: 2}.view(), 2
	err := newRelease(t, pool, 2, "", changed, raised, documentOf[struct{ Sum, Tax int }]()).Migrate(t.Context())
	apptest.WantError(t, err, "view-differs-from-replay:sums", "CompatibleWith: 1", "doc.tax")
	if got := livetest.QueryValue[int](t, pool, "SELECT max(version) FROM daybook.migrations"); got != 70 {
		t.Errorf("the refused release has left schema version %d", got)
	}
}

func TestWorkersRebuildAWrongViewOnceAndAlone(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newReleasesWorld(t, false)
	differs := func() bool {
		found, err := w.app.Findings(t.Context())
		livetest.Check(t, err)
		return len(found) == 1 && found[0].ID() == "view-differs-from-replay:sums"
	}
	// A row that is due for a rebuild stays wrong while the App rebuilds the view after it, which nobody else runs.
	w.app.Close()
	sums, witness := w.history[0].view(), w.history[0].view()
	witness.Name = "witness"
	w.app = apptest.Start(t, newRelease(t, w.pool, 1, "", sums, witness))
	livetest.Check(t, apptest.WaitIdle(t, w.app))
	wantNoRebuild := func() {
		t.Helper()
		livetest.Exec(t, w.pool, "UPDATE readmodels.sums_v1 SET value = 0; UPDATE readmodels.witness_v1 SET value = 0")
		livetest.Exec(t, w.pool, "UPDATE daybook.projection_versions SET corrected_by = '' WHERE consumer = 'witness'")
		differs()
		livetest.Until(t, w.pool, "the witness is rebuilt", "SELECT value = 7 FROM readmodels.witness")
		livetest.Check(t, apptest.WaitIdle(t, w.app))
		if !differs() {
			t.Fatal("the view was rebuilt")
		}
	}
	livetest.Exec(t, w.pool, `
INSERT INTO daybook.processes (id, host, pid, build, version, roles, started_at, seen_at, expires_at, workers, skew)
VALUES ('other', 'other', 1, 'other', '', '{}', now(), now(), now() + interval '1 hour',
        '[{"kind": "consumer", "name": "sums", "version": 1, "state": "standby"}]', '0')`)
	wantNoRebuild()
	livetest.Exec(t, w.pool, "UPDATE daybook.processes SET stopped = true WHERE id = 'other'")
	livetest.Until(t, w.pool, "the view is rebuilt", "SELECT value = 7 FROM readmodels.sums")
	livetest.Check(t, apptest.WaitIdle(t, w.app))
	wantNoRebuild()
}

// These types are one event in two releases, in a worker's older copy, and in a consumer's subset.
type (
	chargedFirst struct{ Cents, Tax int }
	chargedLater struct {
		Cents, Tax int
		Fee        int    `oldcode:"wait"`
		Note       string `oldcode:"ignore"`
	}
	chargedCopy struct{ Cents, Tax int }
	chargedPart struct{ Cents int }
)

func chargedEvents[E any]() *eventstore.Catalog {
	return eventstore.NewCatalog(eventstore.TypeOf[E]("thing.charged"))
}

func TestWorkerWithoutTheAggregateWaitsForANewField(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	api := func(register func(*daybook.App)) *daybook.App {
		app := apptest.New(t, pool, register, daybook.API)
		livetest.Check(t, app.Migrate(t.Context()))
		return app
	}
	api(func(app *daybook.App) {
		daybook.Aggregate(app, aggregate.Define("thing", func(n int, _ chargedFirst) int { return n }, chargedEvents[chargedFirst]()))
	})
	worker := apptest.Start(t, newRelease(t, pool, 1, "",
		viewOf("whole", chargedEvents[chargedCopy](), sumOf(func(e chargedCopy) int { return e.Cents })),
		viewOf("part", chargedEvents[chargedPart](), sumOf(func(e chargedPart) int { return e.Cents }))))
	events := chargedEvents[chargedLater]()
	next := api(func(app *daybook.App) {
		daybook.Aggregate(app, aggregate.Define("thing", func(n int, _ chargedLater) int { return n }, events))
	})
	appendEvents(t.Context(), t, next, events, "1", chargedLater{Cents: 1, Note: "tea"})
	livetest.Until(t, pool, "the copy ignores the note", "SELECT EXISTS (SELECT FROM readmodels.whole)")
	appendEvents(t.Context(), t, next, events, "1", chargedLater{Cents: 2, Fee: 30})

	livetest.Until(t, pool, "the subset goes on", "SELECT EXISTS (SELECT FROM readmodels.part WHERE value = 3)")
	livetest.Eventually(t, "the copy waits", func() bool { return strings.Contains(fmt.Sprint(worker.Health(t.Context())), "newer code") })
	if got := livetest.QueryValue[int](t, pool, "SELECT value FROM readmodels.whole"); got != 1 {
		t.Errorf("the copy has the sum %d, want 1 from before the fee", got)
	}
}
