package e2e_test

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/ops/findingstore"
	"github.com/daybook-go/daybook/internal/store/schema"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

type (
	userJoined     struct{ Email string }
	addressChanged struct{ Email string }
)

var uniqueEmail = eventstore.UniqueKey{Name: "email"}

// registerUsers registers an aggregate whose second event lacks its claim, unless opts add it.
func registerUsers(opts ...eventstore.TypeOption) func(*daybook.App) {
	events := eventstore.NewCatalog(
		eventstore.TypeOf[userJoined]("user.joined", eventstore.Claims(uniqueEmail, func(e userJoined) string { return e.Email })),
		eventstore.TypeOf[addressChanged]("user.email-changed", opts...))
	return func(app *daybook.App) {
		daybook.Aggregate(app, aggregate.Define("user", func(n int, _ any) int { return n + 1 }, events))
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

func TestFindingsAreRefusedStoredAndAccepted(t *testing.T) {
	t.Parallel()
	const id = "tag-omitted:email:user.email-changed"
	pool := pgtest.New(t)

	for _, accept := range [][]string{nil, {"tag-omitted:other"}} {
		_, err := migrateAndOpen(t, pool, daybook.Config{Accept: accept}, registerUsers())
		if apptest.WantError(t, err, "Claims", `add "`+id+`" to Config.Accept`); !errors.Is(err, daybook.ErrFinding) {
			t.Errorf("the error does not match ErrFinding: %v", err)
		}
		wantStoredFindings(t, pool)
	}

	for _, accepted := range []string{"tag-omitted", id} {
		log, err := migrateAndOpen(t, pool, daybook.Config{Accept: []string{accepted}}, registerUsers())
		if err != nil || strings.Contains(log, "finding") {
			t.Errorf("accepting %s: error %v, log:\n%s", accepted, err, log)
		}
		wantStoredFindings(t, pool, id+" accepted")
	}
	if _, err := migrateAndOpen(t, pool, daybook.Config{}, registerUsers()); !errors.Is(err, daybook.ErrFinding) {
		t.Errorf("without the acceptance: got %v, want ErrFinding", err)
	}

	claim := eventstore.Claims(uniqueEmail, func(e addressChanged) string { return e.Email })
	_, err := migrateAndOpen(t, pool, daybook.Config{}, registerUsers(claim))
	livetest.Check(t, err)
	wantStoredFindings(t, pool)
}

func TestStartAllowsARollback(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	inline := apptest.StatusView("inline_status")
	inline.Inline = true
	old := func(app *daybook.App) { apptest.RegisterOrders(app) }
	next := func(app *daybook.App) { old(app); app.Project(inline) }
	withoutInline := func(app *daybook.App) { old(app); app.Project(apptest.OrderStatus) }

	var log string
	for _, release := range []func(*daybook.App){old, next, old} {
		var err error
		log, err = migrateAndOpen(t, pool, daybook.Config{}, release)
		livetest.Check(t, err)
	}
	if strings.Count(log, "code=inline-projection-unregistered subject=inline_status") != 1 {
		t.Errorf("want the finding once in the log:\n%s", log)
	}
	wantStoredFindings(t, pool, "inline-projection-unregistered:inline_status")

	_, err := migrateAndOpen(t, pool, daybook.Config{}, withoutInline)
	apptest.WantError(t, err, `inline projection "inline_status"`, "App.Project")
	if livetest.QueryValue[bool](t, pool, "SELECT to_regclass('readmodels.order_status') IS NOT NULL") {
		t.Error("the refused release was installed")
	}
}

func TestMigrateListsEveryProblemAtOnce(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	first := func(app *daybook.App) {
		apptest.RegisterOrders(app)
		app.Publish("orders", apptest.NewRecorder())
	}
	app := apptest.New(t, pool, first)
	livetest.Check(t, app.Migrate(t.Context()))
	apptest.PlaceOrder(t, app, "1")
	livetest.Exec(t, pool, "ALTER SEQUENCE daybook.log_position CACHE 10")

	next := daybook.New(pool, daybook.Config{Logger: slog.New(slog.DiscardHandler)})
	defer next.Close()
	apptest.RegisterShop(next)
	registerUsers()(next)
	problems := []string{`app.Publish("orders", broker)`, `"tag-omitted:email:user.email-changed"`, `log_position CACHE 1`}
	apptest.WantError(t, next.Migrate(t.Context()), append(problems, "saga.FromNow")...)
	_, err := next.Open(t.Context())
	apptest.WantError(t, err, append(problems, "call App.Migrate first")...)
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

func TestFindingStopsMigrateBeforeTheSchemaChanges(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	version := func() int { return livetest.QueryValue[int](t, pool, "SELECT max(version) FROM old.migrations") }
	script, err := postgres.MigrationScript(postgres.MigrateConfig{Schema: "old"})
	livetest.Check(t, err)
	script, _, _ = strings.Cut(script, fmt.Sprintf("\n-- %03d_", schema.Version))
	livetest.Exec(t, pool, script, pgx.QueryExecModeSimpleProtocol)

	migrate := func(opts ...eventstore.TypeOption) error {
		app := daybook.New(pool, daybook.Config{Schema: "old"})
		defer app.Close()
		registerUsers(opts...)(app)
		return app.Migrate(t.Context())
	}
	apptest.WantError(t, migrate(), "tag-omitted:email:user.email-changed")
	if got := version(); got != schema.Version-1 {
		t.Errorf("the refused release has left the schema at version %d", got)
	}
	livetest.Check(t, migrate(eventstore.Claims(uniqueEmail, func(e addressChanged) string { return e.Email })))
	if got := version(); got != schema.Version {
		t.Errorf("the corrected release has left the schema at version %d", got)
	}
}
