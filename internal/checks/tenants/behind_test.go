package tenants

import (
	"context"
	"fmt"
	"math"
	"slices"
	"testing"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/progress"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/admin"
)

func TestBurstDelaysOnlyItsTenant(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const burst = 1200
	f := newBehindFixture(t)
	journal := f.journal(1, 1)
	app, _ := f.start(t, daybook.Config{}, func(app *daybook.App) { app.Project(journal) })
	acme := apptest.AddTenant(t, app, "acme")
	globex := apptest.AddTenant(t, app, "globex")

	imported := enter(acme, t, app, behindEntry{Slow: true}, burst, 20)
	f.drip(t, "the import begins", func() bool { return f.slow.Load() >= 40 })
	if got := f.backlogs(t); len(got) > 0 {
		t.Fatalf("the only tenant with work was set aside: %+v", got)
	}
	for n := range 2 { // the first starts the backlog
		token := enter(globex, t, app, behindEntry{}, 1, 1)
		// The import must not drain while a slow machine delays the wait for the token.
		f.drip(t, "the neighbour's event is applied", func() bool {
			return livetest.QueryValue[int](t, f.pool, `SELECT count(*)::int FROM readmodels.journal WHERE tenant = 'globex'`) > n
		})
		livetest.Eventually(t, "the neighbour's token is reached", f.waitFor(globex, t, token, journal))
	}
	got := f.backlogs(t)
	if len(got) != 1 || got[0].Tenant != "acme" || got[0].Consumer.Name != "journal" || got[0].Events < burst/2 || got[0].Age <= 0 {
		t.Fatalf("got the backlogs %+v, want most of acme's import", got)
	}

	f.wantStale(acme, t, imported, journal)
	f.wantStale(t.Context(), t, imported, journal)
	for tenant, want := range map[string]int{"acme": 1, "globex": 0, "": 1} {
		work, err := progress.Pending(t.Context(), f.pool, "daybook", tenant, math.MaxInt64, progress.ViewsBehind)
		livetest.Check(t, err)
		if len(work) != want || want == 1 && (work[0].Kind != progress.Behind || work[0].Position >= burst/2) {
			t.Errorf("tenant %q has the pending work %+v, want %d pieces at the position of the backlog", tenant, work, want)
		}
	}
	rows, _ := f.pool.Query(t.Context(), pgsql.Expand(string(progress.StreamReaders("$1::text", "$2::bigint")), "daybook"), "journal-acme/19", burst)
	if readers, err := progress.CollectWork(rows); err != nil || len(readers) != 1 {
		t.Errorf("a deletion of a stream in the backlog waits for %+v (%v), want the journal", readers, err)
	}
	reading, err := overview.Read(t.Context(), f.pool, "daybook")
	livetest.Check(t, err)
	named := func(p overview.Problem) bool { return p.Kind == overview.Lagging && p.Subject.Tenant == "acme" }
	if !slices.ContainsFunc(reading.Problems, named) || len(reading.Attention()) > 0 {
		t.Errorf("the status has the problems %+v, want a note about acme that needs no attention", reading.Problems)
	}

	close(f.gate)
	livetest.Check(t, apptest.WaitIdle(t, app))
	f.wantJournal(t, healthyTogether)
}

// fillWithPoison gives acme more failing streams than MaxParked, and then a healthy event.
func fillWithPoison(t *testing.T, f *behindFixture, p projection.Definition) (app *daybook.App, stop func(), acme, globex context.Context) {
	app, stop = f.start(t, poisonConfig, func(app *daybook.App) { app.Project(p) })
	acme = apptest.AddTenant(t, app, "acme")
	globex = apptest.AddTenant(t, app, "globex")
	enter(acme, t, app, behindEntry{Poison: true}, 60, 30)
	healthy := enter(acme, t, app, behindEntry{}, 40, 20)
	livetest.Eventually(t, "the neighbour's token is reached", f.waitFor(globex, t, enter(globex, t, app, behindEntry{}, 20, 20), p))
	f.wantStale(acme, t, healthy, p)
	return app, stop, acme, globex
}

var poisonConfig = daybook.Config{Projections: projection.Config{MaxParked: 8, Attempts: 1}}

func TestPoisonKeysStopOnlyTheirTenant(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newBehindFixture(t)
	app, stop, _, globex := fillWithPoison(t, f, f.journal(1, 1))
	livetest.Eventually(t, "96 events wait behind half of MaxParked", func() bool {
		got := f.backlogs(t)
		return len(got) == 1 && got[0].BlockedKeys == 4 && got[0].Events == 96
	}, func() string { return fmt.Sprintf("%+v", f.backlogs(t)) })
	enter(globex, t, app, behindEntry{Poison: true}, 1, 1)
	livetest.Eventually(t, "the neighbour's other keys go on", f.waitFor(globex, t, enter(globex, t, app, behindEntry{}, 1, 1), f.journal(1, 1)))
	stop()

	// The next version must not pass the backlog before it is active, and it has other segments.
	f.fixed.Store(true)
	f.start(t, poisonConfig, func(app *daybook.App) { app.Project(f.journal(2, 2)) })
	livetest.Until(t, f.pool, "version 2 takes over and catches up", `
SELECT (SELECT role FROM daybook.projection_versions WHERE version = 2) = 'active' AND NOT EXISTS (SELECT FROM daybook.parked WHERE version = 2)`)
	rows, _ := f.pool.Query(t.Context(), pgsql.Expand(string(progress.StreamReaders("$1::text", "$2::bigint")), "daybook"), "journal-acme/19", 100)
	if readers, err := progress.CollectWork(rows); err != nil || len(readers) > 0 {
		t.Errorf("a deletion waits for %+v (%v), want it to ignore the backlog of the retired version", readers, err)
	}
	livetest.Exec(t, f.pool, `DELETE FROM daybook.parked WHERE version = 1`)
	f.wantJournal(t, "j.stream")
}

func TestVerifyAndDeletionLeaveOutABacklog(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newBehindFixture(t)
	counts := projection.View[string, int64]{Name: "counts", Version: 1, Events: behindEvents, Folds: []projection.Fold[string, int64]{
		projection.On(projection.ByStream, func(n int64, e projection.Event[behindEntry]) int64 {
			if e.Payload.Poison {
				panic("poison")
			}
			return n + 1
		}),
	}}
	app, _, acme, _ := fillWithPoison(t, f, counts)
	operator := admin.New(f.pool, "daybook")
	_, err := operator.RebuildScope(t.Context(), "counts", admin.Scope{Tenant: "acme"})
	livetest.Check(t, err)
	if rows := livetest.QueryValue[int](t, f.pool, `SELECT count(*)::int FROM readmodels.counts WHERE tenant = 'acme'`); rows != 0 {
		t.Errorf("the rebuild has made %d rows from events that wait in the backlog", rows)
	}
	report, err := operator.Verify(t.Context(), "counts", nil)
	livetest.Check(t, err)
	if len(report.Differences) > 0 {
		t.Errorf("got the differences %+v, want none", report.Differences)
	}

	// A stream without events in the backlog can be deleted.
	_, err = app.Store().Append(acme, eventstore.To(eventstore.NewStreamID("note", "1").InTenant("acme"), eventstore.AnyVersion,
		eventstore.EventData{ID: uuid.New(), Type: "note.made", SchemaVersion: 1, ContentType: "application/json", Data: []byte("{}")}))
	livetest.Check(t, err)
	livetest.Exec(t, f.pool, `SELECT daybook.start_deletion('note-acme/1', 'ops', 'test', NULL), daybook.start_deletion('journal-acme/19', 'ops', 'test', NULL)`)
	livetest.Until(t, f.pool, "the note is deleted", `SELECT count(*) = 0 FROM daybook.events WHERE stream_id = 'note-acme/1'`)
	if phase := livetest.QueryValue[string](t, f.pool, `SELECT phase FROM daybook.erasures WHERE subject = daybook.deletion_subject('journal-acme/19')`); phase != "consumers" {
		t.Errorf("the deletion of a stream with a backlog is in phase %q, want it to wait for the consumers", phase)
	}
}
