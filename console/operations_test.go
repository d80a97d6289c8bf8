package console_test

import (
	"context"
	"log/slog"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
)

// runMirroredView is the child process of [TestAllPagesAgreeOnAKilledProcess]. Its leases outlast the test.
func runMirroredView(ctx context.Context, w livetest.Worker) error {
	app := daybook.New(w.Pool, daybook.Config{
		Roles: []daybook.Role{daybook.Projections}, Lease: time.Hour, Store: postgres.Config{SessionPooler: w.Role == "pooled"},
		Logger: slog.New(slog.DiscardHandler),
	})
	withMirror(new(orderIndex))(app)
	return app.Run(ctx)
}

var processHeading = regexp.MustCompile(`PID \d+ (\w+)`)

func TestAllPagesAgreeOnAKilledProcess(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for _, connection := range []string{"direct", "pooled"} {
		t.Run(connection, func(t *testing.T) {
			t.Parallel()
			pool := pgtest.New(t)
			app := apptest.Start(t, apptest.New(t, pool, withMirror(new(orderIndex)), daybook.API, daybook.Messaging))
			d := &depot{browser: visit(t, app, operator), pool: pool, app: app}
			d.await("workers", "alive")
			process := livetest.Spawn(t, livetest.Child{DB: pool, Role: connection})
			d.await("workers?name=order_status", "running holds the lease")
			d.await("mirrors", "search running")

			process.Kill()
			if connection == "pooled" { // nothing shows the crash before the leases expire
				d.until(`SELECT NOT EXISTS (SELECT FROM pg_stat_activity WHERE datname = current_database() AND state = 'active' AND query LIKE '%write' || '_report%')`)
				livetest.Exec(t, pool, "UPDATE daybook.segments SET expires_at = clock_timestamp() WHERE consumer = 'order_status'")
			}
			workers := d.await("workers", "lost", "alive")
			if first := processHeading.FindStringSubmatch(workers.text()); first[1] != "lost" {
				t.Errorf("the first process is %s, want the lost one:\n%s", first[1], workers.text())
			}
			d.get("workers?name=order_status").want(200, "ended").lacks(">running<")
			d.get("").want(200, "order_status v1 no worker", "search no worker", "A process has stopped reporting without a shutdown")
			d.get("projections").want(200, "v1 active no worker")
			d.get("projection?name=order_status").want(200, "Version 1 no worker")
			d.get(searchMirror).want(200, "No process sends mirror search")
		})
	}
}

func TestOverviewReportsAVerifiedDifference(t *testing.T) {
	testscale.Long(t)
	d := newDepot(t)
	d.install(d.view(1))()
	d.order("1", "2")
	d.until("SELECT count(*) = 2 FROM readmodels.parcels_v1")
	const wrong = "Projection parcels v1 has 1 wrong row"
	verify := func(value int, result string) {
		t.Helper()
		livetest.Exec(t, d.pool, "UPDATE readmodels.parcels_v1 SET value = $1 WHERE key = '1'", value)
		d.act("projection-verify?name=parcels", "routine").want(200)
		d.await(parcelsPage, result)
	}
	verify(9, "1 difference in 2 rows")
	d.get("").want(200, wrong, `href="projection?name=parcels">View projection`).lacks("Nothing needs attention")
	verify(1, "no differences")
	d.get("").want(200).lacks(wrong)
	verify(9, "1 difference in 2 rows")
	d.get("").want(200, wrong)
	d.act("projection-rebuild?name=parcels", "damaged").want(200)
	d.get("").want(200).lacks(wrong)
}

func TestRebuildOfAStreamWarnsBeforeItCoversMore(t *testing.T) {
	testscale.Long(t)
	d := newDepot(t)
	d.install(func(app *daybook.App) {
		ownKey := func(e projection.Event[parcelOrdered]) string { return e.Stream.ID }
		app.Project(projection.View[string, int]{Name: "parcels", Version: 1, Events: parcelType.Catalog(),
			Folds: []projection.Fold[string, int]{projection.On(ownKey, func(n int, _ projection.Event[parcelOrdered]) int { return n + 1 })}})
	})()
	d.order("1")
	d.until("SELECT count(*) = 1 FROM readmodels.parcels_v1")
	const rebuild = "projection-rebuild?name=parcels"
	d.get(rebuild).want(200, "The whole view may be rebuilt although you name a stream", "a function of your own or a generic helper")
	d.submit(rebuild, "only-stream", "parcel-1").want(200)
	d.await(parcelsPage, "ada rebuild (everything)")
}

func TestFailedRebuildOffersWhatItsAdviceNames(t *testing.T) {
	testscale.Long(t)
	d := newDepot(t)
	d.install(d.view(1))()
	d.order("1")
	d.until("SELECT count(*) = 1 FROM readmodels.parcels_v1")
	d.broken.Store(true)
	d.act("projection-rebuild?name=parcels", "doubts").want(200)
	page := d.await(parcelsPage, "rebuild again", ">Rebuild again<").lacks("100%", "<progress")
	d.get("projections").want(200, "blocked").lacks("100%")

	d.broken.Store(false)
	again := page.linkTo("projection-rebuild?")
	d.get(again).want(200, "tries the failed events again").lacks("Only this stream")
	d.act(again, "the scale is repaired").want(200)
	d.await(parcelsPage, "The rebuild that ada requested", "has ended")
	d.wantParcels(1)
}

func TestProjectionSaysWhyItHasNoRebuild(t *testing.T) {
	t.Parallel()
	app, pool := emptyApp(t)
	nothing := func(context.Context, pgx.Tx, projection.Event[parcelOrdered]) error { return nil }
	app.Project(projection.Projection{
		Name: "parcels", Version: 1, Events: parcelType.Catalog(), Tables: []string{"parcels"}, Handlers: []projection.Handler{projection.Handle(nothing)},
		Setup: func(ctx context.Context, tx pgx.Tx) error {
			_, err := tx.Exec(ctx, "CREATE TABLE parcels (id text PRIMARY KEY)")
			return err
		},
	})
	livetest.Check(t, app.Migrate(t.Context()))
	b := visit(t, app, operator)
	b.get(parcelsPage).want(200).lacks("cannot be rebuilt").offers("pause rebuild")
	b.get("projection-rebuild?name=parcels").want(200).lacks("Only this stream") // handlers are rebuilt as a whole
	livetest.Exec(t, pool, "UPDATE daybook.projection_versions SET tables = '{}'")
	b.get(parcelsPage).want(200, "cannot be rebuilt", "Declare its Tables").offers("pause")
}

func TestRemedyOfAFailedJobLinksToItsButtons(t *testing.T) {
	t.Parallel()
	app, pool := emptyApp(t)
	livetest.Exec(t, pool, `
INSERT INTO daybook.schedules (job, tenant, expression, zone, missed, overlap, too_late, next_slot, seen_at)
  VALUES ('mail', '', '@daily', 'UTC', 'skip', 'skip', '1 h', now() + interval '1 h', now());
INSERT INTO daybook.schedule_firings (job, tenant, slot, state, error, started_at, ended_at) VALUES ('mail', '', now(), 'failed', 'no paper', now(), now())`)
	b := visit(t, app, operator)
	overview := b.get("").want(200, "The last run of schedule mail failed", "Run again on the Schedules page").lacks("<code>daybook schedule")
	b.get(overview.linkTo("schedules?from=")).want(200, "no paper", `href="schedule-run?job=mail`)
}

func TestPausedTypeLeadsToItsCommands(t *testing.T) {
	testscale.Long(t)
	d := newDepot(t)
	enqueue, _ := d.installMailer()
	enqueue("1")
	reason := strings.Repeat("æ", 300)
	d.act("command-pause?type=parcel.mail", reason).want(200)
	d.get("activity").want(200, reason)
	d.get("").want(200, `href="commands?type=parcel.mail">View commands`)
	d.act("command-resume?type=parcel.mail", strings.Repeat("🙂", 501)).want(400, "501 characters")
	d.act("command-resume?type=parcel.mail", strings.Repeat("🙂", 500)).want(200)
}
