package e2e_test

import (
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/ops/findingstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

type cardAdded struct {
	Number string `json:"-"`
}

// registerCards registers an aggregate whose event causes the finding json-hidden-field, unless opts fix the cause.
func registerCards(opts ...eventstore.TypeOption) func(*daybook.App) {
	events := eventstore.NewCatalog(eventstore.TypeOf[cardAdded]("card.added", opts...))
	return func(app *daybook.App) {
		daybook.Aggregate(app, aggregate.Define("card", func(n int, _ cardAdded) int { return n + 1 }, events))
	}
}

// migrateAndOpen migrates and opens an App. It returns the App's log and the error from Open.
func migrateAndOpen(t *testing.T, pool *pgxpool.Pool, cfg daybook.Config, register func(*daybook.App)) (string, error) {
	var log strings.Builder
	cfg.Logger = slog.New(slog.NewTextHandler(&log, nil))
	app := daybook.New(pool, cfg)
	defer app.Close()
	register(app)
	migrateErr := app.Migrate(t.Context())
	_, err := app.Open(t.Context())
	if errors.Is(migrateErr, daybook.ErrFinding) != errors.Is(err, daybook.ErrFinding) {
		t.Errorf("Migrate returned %v, but Open returned %v", migrateErr, err)
	}
	return log.String(), err
}

func wantStoredFindings(t *testing.T, pool *pgxpool.Pool, want ...string) {
	t.Helper()
	stored, err := findingstore.List(t.Context(), pool, "")
	var got []string
	for _, f := range stored {
		got = append(got, f.ID()+map[bool]string{true: " accepted"}[f.Accepted])
	}
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("stored findings are %q (error %v), want %q", got, err, want)
	}
}

func TestFindingsAreLoggedStoredRefusedAndAccepted(t *testing.T) {
	t.Parallel()
	const id = "json-hidden-field:card.added"
	pool := pgtest.New(t)

	log, err := migrateAndOpen(t, pool, daybook.Config{}, registerCards())
	if err != nil || strings.Count(log, "code=json-hidden-field subject=card.added") != 1 {
		t.Errorf("error %v, log:\n%s", err, log)
	}
	wantStoredFindings(t, pool, id)

	_, err = migrateAndOpen(t, pool, daybook.Config{Strict: true, Accept: []string{"json-hidden-field:other"}}, registerCards())
	if apptest.WantError(t, err, "[Number]", "MsgpackJSONTags", `add "`+id+`" to Config.Accept`); !errors.Is(err, daybook.ErrFinding) {
		t.Errorf("the error does not match ErrFinding: %v", err)
	}

	for _, accepted := range []string{"json-hidden-field", id} {
		log, err := migrateAndOpen(t, pool, daybook.Config{Strict: true, Accept: []string{accepted}}, registerCards())
		if err != nil || strings.Contains(log, "finding") {
			t.Errorf("accepting %s: error %v, log:\n%s", accepted, err, log)
		}
		wantStoredFindings(t, pool, id+" accepted")
	}

	_, err = migrateAndOpen(t, pool, daybook.Config{Strict: true}, registerCards(eventstore.EncodedAs(eventstore.MsgpackJSONTags)))
	livetest.Check(t, err)
	wantStoredFindings(t, pool)
}

func TestStrictAllowsARollback(t *testing.T) {
	t.Parallel()
	pool, strict := pgtest.New(t), daybook.Config{Strict: true}
	inline := apptest.StatusView("inline_status")
	inline.Inline = true
	old := func(app *daybook.App) { apptest.RegisterOrders(app) }
	next := func(app *daybook.App) { old(app); app.Project(inline) }
	withoutInline := func(app *daybook.App) { old(app); app.Project(apptest.OrderStatus) }

	for _, release := range []func(*daybook.App){old, next, old} {
		_, err := migrateAndOpen(t, pool, strict, release)
		livetest.Check(t, err)
	}
	wantStoredFindings(t, pool, "inline-projection-unregistered:inline_status")

	app := daybook.New(pool, strict)
	defer app.Close()
	withoutInline(app)
	apptest.WantError(t, app.Migrate(t.Context()), "Config.Strict", `"inline_status" will miss`)
	if livetest.QueryValue[bool](t, pool, "SELECT to_regclass('readmodels.order_status') IS NOT NULL") {
		t.Error("the refused release was installed")
	}

	_, err := migrateAndOpen(t, pool, daybook.Config{}, withoutInline)
	livetest.Check(t, err)
	if _, err := migrateAndOpen(t, pool, strict, withoutInline); !errors.Is(err, daybook.ErrFinding) {
		t.Errorf("enabling Strict was treated as a rollback: got %v, want ErrFinding", err)
	}
	_, err = migrateAndOpen(t, pool, strict, old) // the old release restarts after the rollback
	livetest.Check(t, err)
}

func TestFindingsReflectCurrentState(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	nonPublisher := apptest.New(t, pool, func(app *daybook.App) { apptest.RegisterOrders(app) })
	if found, err := nonPublisher.Findings(t.Context()); err != nil || len(found) != 0 {
		t.Fatalf("got findings %v, error %v, want none", found, err)
	}
	apptest.Start(t, apptest.New(t, pool, func(app *daybook.App) { apptest.RegisterOrders(app); app.Publish("orders", apptest.NewRecorder()) }))
	livetest.Eventually(t, "the App without a relay reports unpublished events", func() bool {
		found, err := nonPublisher.Findings(t.Context())
		livetest.Check(t, err)
		return len(found) == 1 && found[0].Code == "events-not-published"
	})
}
