package laws

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/eventstore/privacy/erasure"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
)

func TestErasedValuesLeaveTheStatistics(t *testing.T) {
	testscale.Long(t)
	for _, role := range []erasureRole{erasureAsOwner, erasureAsWorker, erasureAsSuperuser} {
		t.Run(string(role), func(t *testing.T) {
			t.Parallel()
			owns := role != erasureAsWorker
			w := erasureOpen(t, erasureProgram{
				Role: role, Version: 1, Tenants: true, Snapshots: true, Saga: true, Outbox: true, DeadLetters: true, EventTable: owns,
				Views:    []erasureView{{Search: true}, {Inline: true, State: true}},
				Handlers: []erasureHandlers{{Tables: owns, OnForget: true, Partitioned: true, Expression: true, Extended: true}},
			})
			for i := range 60 {
				w.write(erasureWrite{Asks: i < 4, Queued: i < 4, Poison: i == 0 || i == 3})
			}
			w.settle()
			w.analyze()
			// The deletion of the only tenant leaves most tables empty.
			for i, kind := range []erasureKind{erasureOfSubject, erasureOfStream, erasureOfTenant} {
				p := w.people[i]
				if !erasureInStatistics(w, p) {
					t.Fatalf("no statistics have the value of %s", p.id)
				}
				w.condemn(p, kind)
				w.erase(p)
				if kind == erasureOfTenant {
					w.people = w.people[:5]
				}
				w.verify()
			}
			if n := livetest.QueryValue[int](t, w.super, "SELECT count(*) FROM readmodels.view0_v1"); n != 0 {
				t.Errorf("the view has %d rows, want none", n)
			}
			w.write(erasureWrite{Queued: true})
			w.settle()
			w.verify()
		})
	}
}

func erasureInStatistics(w *erasureWorld, p *erasurePerson) bool {
	return slices.ContainsFunc(w.dump().holding(p.secret()), func(place string) bool { return strings.Contains(place, "statistics") })
}

// erasureSmallWorld has three people in a view and in the table loose0.
func erasureSmallWorld(t *testing.T, role erasureRole) *erasureWorld {
	testscale.Long(t)
	t.Parallel()
	w := erasureOpen(t, erasureProgram{Role: role, Version: 1, Views: []erasureView{{}}, Handlers: []erasureHandlers{{OnForget: true}}})
	for range 3 {
		w.write(erasureWrite{})
	}
	w.settle()
	return w
}

// wantFindings compares the subjects of the findings about statistics, which must not fail a program.
func (w *erasureWorld) wantFindings(want ...string) {
	w.Helper()
	found, err := w.app.Erasures().Findings(w.Context())
	var got []string
	for _, f := range found {
		if strings.HasPrefix(f.Subject, "statistics") && f.Guess {
			got = append(got, f.Subject)
		}
	}
	if err != nil || !slices.Equal(got, want) {
		w.Errorf("got the findings %q, %v, want %q", got, err, want)
	}
}

// An earlier release completed an erasure without a renewal of the statistics, and left statistics_due null.
func TestWorkersRenewTheStatisticsOfEarlierErasures(t *testing.T) {
	w := erasureSmallWorld(t, erasureAsWorker)
	w.analyze()
	livetest.Exec(t, w.owner, `ALTER FUNCTION daybook.erase_statistics RENAME TO set_aside;
CREATE FUNCTION daybook.erase_statistics(regclass, text[], boolean) RETURNS boolean RETURN NULL::boolean;
GRANT EXECUTE ON FUNCTION daybook.erase_statistics TO PUBLIC`)
	p := w.people[0]
	w.condemn(p, erasureOfStream)
	w.erase(p)
	w.stop()
	if !erasureInStatistics(w, p) {
		t.Fatal("the statistics do not hold the erased value")
	}
	livetest.Exec(t, w.owner, `DROP FUNCTION daybook.erase_statistics; ALTER FUNCTION daybook.set_aside RENAME TO erase_statistics;
UPDATE daybook.erasures SET statistics_due = NULL`)
	w.deploy()
	livetest.Until(t, w.super, "the statistics are renewed", "SELECT count(*) = 1 FROM daybook.erasures WHERE statistics_due = '{}'")
	w.verify()
	w.wantFindings()
}

// erasureVisits adds a projection that copies a member's state, although its events have no personal field.
func erasureVisits(onForget func(context.Context, pgx.Tx, string) error) func(erasureApp) {
	events := eventstore.NewCatalog(eventstore.TypeOf[erasureVisit]("visit.made"))
	visits := aggregate.Define("visit", func(n int, _ erasureVisit) int { return n + 1 }, events)
	return func(app erasureApp) {
		daybook.Command(app.App, "visit.make", daybook.Aggregate(app.App, visits), func(c erasureVisit, _ int) ([]erasureVisit, error) {
			return []erasureVisit{c}, nil
		})
		insert := func(ctx context.Context, tx pgx.Tx, e projection.Event[erasureVisit]) error {
			_, err := tx.Exec(ctx, "INSERT INTO visits VALUES ($1, $2)", e.Stream.ID, fmt.Sprint(app.members.Load(ctx, e.Stream.ID)))
			return err
		}
		app.Project(projection.Projection{Name: "visits", Version: 1, ForeignTables: true, Effects: projection.FromBeginning, Events: events, OnForget: onForget, Handlers: []projection.Handler{projection.Handle(insert)}})
	}
}

type erasureVisit struct{}

func TestLaterOnForgetRenewsTheStatistics(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := erasureOpen(t, erasureProgram{Role: erasureAsOwner, extend: erasureVisits(nil)})
	livetest.Exec(t, w.owner, "CREATE TABLE visits (person text, member text)")
	for i := range 3 {
		w.write(erasureWrite{})
		_, err := w.app.Send(t.Context(), w.people[i].id, erasureVisit{})
		livetest.Check(t, err)
	}
	w.settle()
	w.analyze()
	p := w.people[0]
	w.condemn(p, erasureOfSubject)
	w.erase(p)
	if !strings.Contains(p.reported, "visits") || !erasureInStatistics(w, p) {
		t.Fatalf("the erasure has reported %q, want the projection, with the value in its statistics", p.reported)
	}
	w.stop()
	w.program.extend = erasureVisits(func(ctx context.Context, tx pgx.Tx, subject string) error {
		_, err := tx.Exec(ctx, "DELETE FROM visits WHERE person = $1", subject)
		return err
	})
	w.deploy()
	livetest.Until(t, w.super, "OnForget has run", "SELECT count(*) = 2 FROM visits")
	w.stop()
	w.deploy() // a running worker would take up to ten minutes
	livetest.Until(t, w.super, "the statistics are renewed", "SELECT statistics_due IS NOT DISTINCT FROM '{}' FROM daybook.erasures")
	w.verify()
}

func TestErasureWaitsForARunningAnalysis(t *testing.T) {
	w := erasureSmallWorld(t, erasureAsSuperuser)
	analysis, err := w.super.Begin(t.Context())
	livetest.Check(t, err)
	defer analysis.Rollback(t.Context())
	// An erasure does not count autovacuum among the open transactions, nor one with this lock.
	livetest.Exec(t, analysis, "SELECT pg_advisory_xact_lock(1701994867, 0); ANALYZE loose0")
	p := w.people[0]
	livetest.Check(t, w.app.Erasures().Start(t.Context(), w.condemn(p, erasureOfSubject)))
	livetest.Until(t, w.super, "the erasure waits, or gives up", `
SELECT EXISTS (SELECT FROM pg_locks WHERE relation = 'loose0'::regclass AND NOT granted) OR EXISTS (SELECT FROM daybook.erasures WHERE statistics_kept <> '{}')`)
	w.write(erasureWrite{})
	w.settle()
	w.wantFindings("statistics/public.loose0")
	livetest.Check(t, analysis.Commit(t.Context()))
	w.erase(p)
	w.verify()
	w.wantFindings()
}

func TestErasureReportsTheStatisticsOfAnotherOwner(t *testing.T) {
	w := erasureSmallWorld(t, erasureAsWorker)
	livetest.Exec(t, w.super, "ALTER TABLE loose0 OWNER TO CURRENT_USER")
	w.analyze()
	p := w.people[0]
	w.condemn(p, erasureOfSubject)
	w.erase(p)
	w.wantFindings("statistics/public.loose0")
	_, remedy, _ := strings.Cut(p.reported, ", run ")
	livetest.Exec(t, w.super, remedy)
	w.wantFindings()
	w.erase(p)
	w.verify()
}

// A transaction of the test stands in for a worker that renews the statistics while the erasure is repeated.
func TestRepeatedErasureReportsWhatAWorkerHasRenewed(t *testing.T) {
	w := erasureSmallWorld(t, erasureAsOwner)
	p := w.people[0]
	w.condemn(p, erasureOfSubject)
	w.erase(p)
	worker, err := w.super.Begin(t.Context())
	livetest.Check(t, err)
	defer worker.Rollback(t.Context())
	livetest.Exec(t, w.super, "UPDATE daybook.erasures SET statistics_kept = '{public.loose0}'")
	livetest.Exec(t, worker, "SELECT FROM daybook.erasures FOR UPDATE")
	done := make(chan error, 1)
	var status erasure.Status
	go func() {
		var err error
		status, err = w.app.Forget(t.Context(), p.id, "test", "test")
		done <- err
	}()
	livetest.Until(t, w.super, "the erasure waits for the worker", `
SELECT NOT EXISTS (SELECT FROM daybook.erasures WHERE statistics_kept <> '{}') OR EXISTS (
  SELECT FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock' AND query LIKE '%e.subject = $1%')`)
	livetest.Exec(t, worker, "UPDATE daybook.erasures SET statistics_due = '{}', statistics_kept = '{}'")
	livetest.Check(t, worker.Commit(t.Context()))
	livetest.Check(t, <-done)
	if got := strings.Join(status.Unchecked, "\n"); strings.Contains(got, "statistics") {
		t.Errorf("got %q, want no statistics among the unchecked places", got)
	}
}

func TestErasureOfTheLastRowsRunsNoTrigger(t *testing.T) {
	w := erasureSmallWorld(t, erasureAsOwner)
	livetest.Exec(t, w.owner, `
CREATE TABLE plans (plan int PRIMARY KEY);
INSERT INTO plans VALUES (7);
ALTER TABLE loose0 ADD FOREIGN KEY (part) REFERENCES plans INITIALLY DEFERRED, ADD state text NOT NULL DEFAULT 'new' CHECK (state IN ('new', 'old'));
CREATE STATISTICS pairs ON name, note FROM loose0;
CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'refused'; END $$;
CREATE TRIGGER refuse BEFORE INSERT ON loose0 FOR EACH ROW EXECUTE FUNCTION refuse();
ALTER TABLE loose0 REPLICA IDENTITY FULL;
CREATE PUBLICATION changes FOR TABLE loose0`)
	w.analyze()
	for _, p := range w.people {
		w.condemn(p, erasureOfSubject)
	}
	w.erase(w.people...)
	w.wantFindings("statistics/public.loose0") // subscribers must not receive a placeholder
	livetest.Exec(t, w.owner, "DROP PUBLICATION changes")
	w.erase(w.people...)
	w.verify()
	if !livetest.QueryValue[bool](t, w.super, "SELECT tgenabled = 'O' AND NOT EXISTS (TABLE loose0) FROM pg_trigger WHERE tgname = 'refuse'") {
		t.Error("the table has a row, or has lost its trigger")
	}
}

func TestErasureReportsStatisticsThatAnalyzeSkips(t *testing.T) {
	w := erasureSmallWorld(t, erasureAsOwner)
	livetest.Exec(t, w.owner, "INSERT INTO loose0 TABLE loose0; CREATE INDEX ON loose0 (lower(name)) WHERE person = 'p0'")
	w.analyze()
	livetest.Exec(t, w.owner, "ALTER TABLE readmodels.view0_v1 ALTER name SET STATISTICS 0")
	p := w.people[0]
	w.condemn(p, erasureOfSubject)
	w.erase(p)
	if livetest.QueryValue[bool](t, w.super, "SELECT current_setting('server_version_num')::int < 180000") {
		w.wantFindings("statistics/public.loose0", "statistics/readmodels.view0_v1")
		w.app = w.program.build(w.super)
		defer w.app.Close()
		w.erase(p)
	}
	w.verify()
}

func TestEveryEmptyTableCanLoseItsStatistics(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	for _, table := range livetest.QueryColumn[string](t, pool, `
SELECT oid::regclass::text FROM pg_class WHERE relnamespace = 'daybook'::regnamespace AND relkind IN ('r', 'p') AND pg_relation_size(oid) = 0`) {
		var sampled bool
		err := pool.QueryRow(t.Context(), "SELECT daybook.analyze_empty($1::text::regclass, 'ANALYZE ' || $1)", table).Scan(&sampled)
		if rows := livetest.QueryValue[int](t, pool, "SELECT count(*) FROM "+table); !sampled || rows > 0 {
			t.Errorf("%s: got %v, %v and %d rows, want a sample and no row", table, sampled, err, rows)
		}
	}
}

func TestErasureAnalysesOnlyTheRangesOfItsEvents(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t, pgtest.WithShortCaches(), pgtest.WithMigrate(postgres.MigrateConfig{RangeSize: 100}))
	app := apptest.New(t, pool, func(app *daybook.App) {
		daybook.Command(app, "order.place", daybook.Aggregate(app, apptest.OrderType), apptest.Place.Decide)
	})
	livetest.Check(t, app.Migrate(t.Context()))
	for i := range 150 {
		apptest.PlaceOrder(t, app, fmt.Sprint(i))
	}
	livetest.Exec(t, pool, "ANALYZE daybook.events")
	const keys = "SELECT string_agg(s::text, '' ORDER BY tablename, attname) FROM pg_stats s WHERE attname IN ('stream_id', 'position') AND tablename = 'events'"
	before := livetest.QueryValue[string](t, pool, keys)
	_, err := app.DeleteStream(t.Context(), apptest.OrderType.Stream("0"), "test", "test")
	livetest.Check(t, err)
	again := livetest.QueryColumn[string](t, pool, "SELECT relname::text FROM pg_stat_user_tables WHERE relname LIKE 'events%' AND analyze_count > 1")
	if !slices.Equal(again, []string{"events_1"}) || livetest.QueryValue[string](t, pool, keys) != before {
		t.Errorf("the deletion has analysed %q, want events_1 and unchanged statistics of keys", again)
	}
}
