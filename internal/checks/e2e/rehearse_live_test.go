package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/ops/letteradmin"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox/deadletter"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/admin"
	"github.com/daybook-go/daybook/snapshot"
)

func TestRehearseBesideTraffic(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const poison = 13
	var fixed atomic.Bool
	r := deployedTills()
	instant := tillView("instant", 1, addSale)
	instant.Inline = true
	// The one row of this view depends on the order of all events.
	last := projection.View[string, int64]{Name: "last", Version: 1, Events: saleEvents, Folds: []projection.Fold[string, int64]{
		projection.On(func(projection.Event[tillRung]) string { return "all" }, func(_ int64, e projection.Event[tillRung]) int64 {
			if e.Payload.Cents == poison && !fixed.Load() {
				panic("poison")
			}
			return e.Payload.Cents
		}),
	}}
	r.views = append(r.views, instant, last)
	pool := r.fill(t)
	app := apptest.Start(t, r.app(t, pool))
	ring := func(id string, cents int64) {
		_, err := app.Send(t.Context(), id, tillRing{cents})
		livetest.Check(t, err)
	}
	wantNone := func() daybook.Rehearsal {
		t.Helper()
		report := wantProblems(t.Context(), t, r.app(t, pool))
		for _, title := range []string{"view takings", "view instant", "aggregate till"} {
			wantPart(t, report, title, 12)
		}
		return report
	}

	var writer sync.WaitGroup
	var done atomic.Bool
	stop := func() { done.Store(true); writer.Wait() }
	defer stop()
	writer.Go(func() {
		for n := 0; n < 20_000 && !done.Load(); n++ {
			if _, err := app.Send(t.Context(), fmt.Sprintf("%02d", n%12), tillRing{int64(100 + n)}); err != nil {
				t.Error(err)
				return
			}
		}
	})
	for range 3 {
		wantPart(t, wantNone(), "view last", 1)
	}
	stop()

	projections := admin.New(pool, "")
	livetest.Check(t, projections.Pause(t.Context(), "takings", 1))
	ring("01", poison)
	ring("01", 1)
	ring("02", 2)
	livetest.Until(t, pool, "the view has passed the dead letter", "SELECT value = 2 FROM readmodels.last")
	report := wantNone()
	wantPart(t, report, "view last", 1)
	wantInReport(t, report, "the events that wait behind dead letters")

	fixed.Store(true)
	letters, err := letteradmin.New(pool, deadletter.Config{})
	livetest.Check(t, err)
	page, err := letters.List(t.Context(), deadletter.Filter{})
	livetest.Check(t, err)
	_, err = letters.Redrive(t.Context(), deadletter.One(page.Letters[0].ID), discardBy)
	livetest.Check(t, err)
	livetest.Until(t, pool, "the events are applied late", "SELECT value = 1 FROM readmodels.last")
	if part := wantPart(t, wantNone(), "view last", 1); !part.Inconclusive {
		t.Errorf("the row that depends on the order is not inconclusive: %+v", part)
	}
}

type (
	guestRegister Registered
	guestRow      struct{ Email, Plan string }
)

// guestRelease returns an App with personal fields. Its view and its aggregate pass each plan through a function.
func guestRelease(t *testing.T, cfg daybook.Config, pool *pgxpool.Pool, inView, inState func(Registered) string) *daybook.App {
	app := daybook.New(pool, cfg)
	t.Cleanup(app.Close)
	events := CustomerType.Catalog()
	typ := aggregate.Define("customer", func(_ Customer, e Registered) Customer { return Customer{e.Email, inState(e)} }, events)
	customers := daybook.Aggregate(app, typ, app.Snapshots(snapshot.Every(1)))
	daybook.Command(app, "customer.register", customers, func(c guestRegister, _ Customer) ([]Registered, error) {
		return []Registered{Registered(c)}, nil
	})
	app.Project(projection.View[string, guestRow]{Name: "guests", Version: 1, Events: events, Folds: []projection.Fold[string, guestRow]{
		projection.On(func(e projection.Event[Registered]) string { return e.Stream.ID + " " + e.Payload.Email },
			func(_ guestRow, e projection.Event[Registered]) guestRow {
				return guestRow{e.Payload.Email, inView(e.Payload)}
			}),
	}})
	return app
}

func TestRehearseWithErasures(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t, pgtest.WithShortCaches())
	keyset := filepath.Join(t.TempDir(), "keyset.json")
	livetest.Check(t, privacy.AddLocalKey(keyset))
	cfg := oneAttempt()
	cfg.Privacy.KMS = privacy.LocalKeyset(keyset)
	plan := func(e Registered) string { return e.Plan }
	release := func(inView, inState func(Registered) string) *daybook.App {
		return guestRelease(t, cfg, pool, inView, inState)
	}

	check := keepsContents(t, pool)
	wantProblems(t.Context(), t, release(plan, plan)) // creates no keys
	check()

	app := release(plan, plan)
	livetest.Check(t, app.Migrate(t.Context()))
	stop := livetest.Start(t, func(ctx context.Context) error { return app.Run(ctx) })
	for _, id := range []string{"ann", "bob", "cy", "dee"} {
		_, err := app.Send(t.Context(), id, guestRegister{Customer: id, Email: id + "@secret.example", Plan: "basic"})
		livetest.Check(t, err)
	}
	livetest.Check(t, apptest.WaitIdle(t, app))
	livetest.Until(t, pool, "each customer has a snapshot", "SELECT count(*) = 4 FROM daybook.stream_snapshots")

	// An erasure begins after the rehearsal has taken its snapshot of the view.
	var erasure sync.WaitGroup
	begin := sync.OnceFunc(func() {
		erasure.Go(func() {
			if _, err := app.Forget(t.Context(), "cy", "ops", "request"); err != nil {
				t.Error(err)
			}
		})
		livetest.Until(t, pool, "the erasure begins", "SELECT count(*) = 1 FROM daybook.erasures")
	})
	report := wantProblems(t.Context(), t, release(func(e Registered) string { begin(); return e.Plan }, plan))
	if !wantPart(t, report, "view guests", 0).Inconclusive {
		t.Errorf("the view is not inconclusive:\n%s", report)
	}
	wantProblems(t.Context(), t, release(plan, plan))
	erasure.Wait()
	_, err := app.DeleteStream(t.Context(), eventstore.NewStreamID("customer", "dee"), "ops", "request")
	livetest.Check(t, err)
	livetest.Check(t, apptest.WaitIdle(t, app))
	stop()

	defer keepsContents(t, pool)()
	report = wantProblems(t.Context(), t, release(plan, plan))
	wantPart(t, report, "view guests", 3)
	wantPart(t, report, "aggregate customer", 3)

	email := func(e Registered) string { return e.Email }
	panics := func(e Registered) string { panic(e.Email) }
	changed := wantProblems(t.Context(), t, release(email, email), "rows-change:guests", "aggregate-changes:customer")
	wantInReport(t, changed, "3 of 3 rows change (plan); the keys are hidden", "snapshots differ (Plan): ann, bob")
	failed := wantProblems(t.Context(), t, release(panics, panics), "view-fails:guests", "aggregate-unreadable:customer")
	if text := fmt.Sprintf("%v %v %+v %+v", changed.Err(), failed.Err(), changed.Parts, failed.Parts); strings.Contains(text, "secret.example") {
		t.Errorf("the reports have a personal value: %s", text)
	}

	// The next version folds no personal event, but the rows that it drops have personal keys.
	next := daybook.New(pool, cfg)
	next.Project(tillView("guests", 2, addSale))
	wantInReport(t, wantProblems(t.Context(), t, next), "0 appear and 3 disappear; the keys are hidden")

	cfg.Privacy.KMS = nil
	if _, err := release(plan, plan).Rehearse(t.Context()); !errors.Is(err, privacy.ErrNoKeys) {
		t.Errorf("without keys: got %v, want ErrNoKeys", err)
	}
}

func TestRehearseShardsAndTenants(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := startForum(t)
	livetest.Check(t, f.Add(t.Context(), "initech", "s2"))
	f.say(f.acme, t, "secret", "ann", "first", "bad", "last")
	f.say(f.acme, t, "other", "ann", "hello")
	f.say(f.globex, t, "1", "bob", "hello")
	f.say(daybook.WithTenant(t.Context(), "initech"), t, "1", "cy", "hello")
	f.discard(t)
	for _, app := range f.Apps() {
		livetest.Check(t, apptest.WaitIdle(t, app))
	}
	rows := func(report daybook.Rehearsal) (counts []string) {
		for _, p := range report.Parts {
			if p.Kind == "view" || p.Kind == "aggregate" {
				counts = append(counts, fmt.Sprintf("%s %s %d/%d", p.Shard, p.Kind, p.Affected, p.Checked))
			}
		}
		return counts
	}
	want := func(report daybook.Rehearsal, counts ...string) {
		t.Helper()
		if got := rows(report); !slices.Equal(got, counts) {
			t.Errorf("got %q, want %q:\n%s", got, counts, report)
		}
	}
	want(wantProblems(t.Context(), t, f.Shards), "s1 view 0/3", "s1 aggregate 0/3", "s2 view 0/1", "s2 aggregate 0/1")
	want(wantProblems(f.acme, t, f.Shards), "s1 view 0/2", "s1 aggregate 0/2")

	// The policies for tenants apply to the application's role, and hide nothing from it.
	role := livetest.RuntimeRole(t, f.pools["s1"], "daybook", "GRANT SELECT ON ALL TABLES IN SCHEMA readmodels")
	cfg := f.cfg
	cfg.Tenants = true
	app := daybook.New(role, cfg)
	daybook.Aggregate(app, threadType)
	changed := f.view
	changed.Folds = []projection.Fold[string, remarkRow]{projection.On(projection.ByStream, func(row remarkRow, e projection.Event[replied]) remarkRow {
		e.Payload.Text = strings.Replace(e.Payload.Text, "first", "second", 1)
		return f.fold(row, e)
	})}
	app.Project(changed)
	want(wantProblems(t.Context(), t, app, "rows-change:threads"), " view 1/3", " aggregate 0/3")
	want(wantProblems(f.acme, t, app, "rows-change:threads"), " view 1/2", " aggregate 0/2")
	report := wantProblems(f.globex, t, app)
	want(report, " view 0/1", " aggregate 0/1")
	wantInReport(t, report, "all tenants but globex")
	if _, err := app.Rehearse(daybook.WithTenant(t.Context(), "initech")); !errors.Is(err, eventstore.ErrUnknownTenant) {
		t.Errorf("a tenant of another shard: got %v, want ErrUnknownTenant", err)
	}
}

func TestRehearseShowsProgressAndNoticesARebuild(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	r := deployedTills()
	pool := r.fill(t)
	var log livetest.LogBuffer
	r.cfg.Logger = log.Logger()
	meanwhile := sync.OnceFunc(func() {
		livetest.Eventually(t, "the progress is logged", func() bool {
			return strings.Contains(log.String(), `streams=12 events=24 saga_instances=0 view="takings: 0%"`)
		})
		livetest.Exec(t, pool, "UPDATE daybook.projection_versions SET generation = gen_random_uuid()") // as when a rebuild is merged
	})
	r.views[0] = tillView("takings", 1, func(row tillRow, e projection.Event[tillRung]) tillRow {
		meanwhile()
		return capSale(row, e)
	})
	if report := wantProblems(t.Context(), t, r.app(t, pool)); !wantPart(t, report, "view takings", 0).Inconclusive {
		t.Errorf("the view is not inconclusive:\n%s", report)
	}
}

// An inline view follows no order between streams. That must not hide a changed fold.
func TestRehearseAnInlineViewAcrossStreams(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	release := func(fold func(tillRow, projection.Event[tillRung]) tillRow) tillRelease {
		r := deployedTills()
		r.views = []projection.Definition{projection.View[string, tillRow]{
			Name: "halves", Version: 1, Inline: true, Events: saleEvents,
			Folds: []projection.Fold[string, tillRow]{projection.On(func(e projection.Event[tillRung]) string { return e.Stream.ID[:1] }, fold)},
		}}
		return r
	}
	pool := release(addSale).fill(t)
	wantPart(t, wantProblems(t.Context(), t, release(addSale).app(t, pool)), "view halves", 2)
	wantPart(t, wantProblems(t.Context(), t, release(capSale).app(t, pool), "rows-unordered:halves"), "view halves", 2, "0", "1")
}

func TestRehearseWhatAStartTolerates(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	withTag := func(name string, value func(tillRung) string) *eventstore.Catalog {
		return eventstore.NewCatalog(eventstore.TypeOf[tillRung]("till.rung", eventstore.Tagged(name, value)))
	}
	deployed := deployedTills()
	deployed.events = withTag("amount", func(tillRung) string { return "any" })
	pool := deployed.fill(t)

	t.Log("an enforced tag is removed")
	next := deployed
	next.events = saleEvents
	wantInReport(t, wantProblems(t.Context(), t, next.app(t, pool), "start-refused"), "tag-undeclared:amount:till.rung")

	t.Log("the function of a new tag fails on a stored event")
	next.cfg.Accept = []string{"tag-undeclared"}
	next.events = withTag("share", func(e tillRung) string { return fmt.Sprint(1 / (e.Cents - tillLarge)) })
	wantInReport(t, wantProblems(t.Context(), t, next.app(t, pool), "start-refused"), `stream "till-03", version 1, cannot be tagged`)

	t.Log("a view is removed")
	next = deployed
	next.views = nil
	wantInReport(t, wantProblems(t.Context(), t, next.app(t, pool)), "view takings v1", "will not keep it up to date")

	t.Log("the rehearsal is interrupted")
	interrupted, interrupt := context.WithCancel(t.Context())
	interrupt()
	if report, err := deployed.app(t, pool).Rehearse(interrupted); err == nil || report.Err() == nil {
		t.Errorf("got the error %v and the report's %v, want both", err, report.Err())
	}

	t.Log("the database is a copy")
	livetest.Exec(t, pool, "UPDATE daybook.store SET database_oid = 1")
	wantInReport(t, wantProblems(t.Context(), t, deployed.app(t, pool)), "only after `daybook epoch`")
}
