package e2e_test

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/command/tagging"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/report"
)

// reportedStore is a migrated store with the view "status", and a role with the privileges of a running program.
type reportedStore struct {
	t           *testing.T
	owner, pool *pgxpool.Pool
	log         livetest.LogBuffer
}

func registerStatusView(app *daybook.App) {
	apptest.RegisterOrders(app)
	app.Project(apptest.StatusView("status"))
}

func newReportedStore(t *testing.T) *reportedStore {
	testscale.Long(t)
	t.Parallel()
	s := &reportedStore{t: t, owner: pgtest.New(t)}
	livetest.Check(t, apptest.New(t, s.owner, registerStatusView).Migrate(t.Context()))
	s.pool = livetest.RuntimeRole(t, s.owner, pgsql.DefaultSchema, "GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA readmodels")
	return s
}

func (s *reportedStore) newApp(roles ...daybook.Role) *daybook.App {
	app := daybook.New(s.pool, daybook.Config{Roles: roles, Logger: slog.New(slog.NewTextHandler(&s.log, nil))})
	s.t.Cleanup(app.Close)
	registerStatusView(app)
	return app
}

// start runs an App until the test ends.
func (s *reportedStore) start(roles ...daybook.Role) *daybook.App {
	app := s.newApp(roles...)
	livetest.Start(s.t, func(ctx context.Context) error { return app.Run(ctx) })
	livetest.Eventually(s.t, "the App starts", func() bool { return app.Health(s.t.Context()).State != "starting" })
	return app
}

// alter runs a GRANT or REVOKE that ends before the name of the role.
func (s *reportedStore) alter(sql string) {
	livetest.Exec(s.t, s.owner, sql+" "+pgsql.Quote(s.pool.Config().ConnConfig.User))
}

// await returns the first worker of a live process that is of the given kind and satisfies ok.
func (s *reportedStore) await(kind report.Kind, ok func(report.Worker) bool) (p report.Process, w report.Worker) {
	s.t.Helper()
	livetest.Eventually(s.t, "the report of a worker of kind "+string(kind), func() bool {
		all, err := report.Read(s.t.Context(), s.owner, pgsql.DefaultSchema)
		livetest.Check(s.t, err)
		for _, p = range all {
			for _, w = range p.Workers {
				if p.State == report.Alive && w.Kind == kind && ok(w) {
					return true
				}
			}
		}
		return false
	})
	return p, w
}

func (s *reportedStore) awaitState(app *daybook.App, state string) (h eventstore.Health) {
	s.t.Helper()
	livetest.Eventually(s.t, "the App is "+state, func() bool {
		h = app.Health(s.t.Context())
		return h.State == state
	}, func() string { return h.State + ": " + h.Reason })
	return h
}

// awaitResult returns the result of some work in a live process, once it satisfies ok.
func (s *reportedStore) awaitResult(work report.Work, ok func(report.Result) bool) (r report.Result) {
	s.t.Helper()
	livetest.Eventually(s.t, "the result of "+work.Name, func() bool {
		all, err := report.Read(s.t.Context(), s.owner, pgsql.DefaultSchema)
		livetest.Check(s.t, err)
		for _, p := range all {
			for _, r = range p.Results {
				if p.State == report.Alive && r.Work == work && ok(r) {
					return true
				}
			}
		}
		return false
	})
	return r
}

func troubled(r report.Result) bool { return r.Trouble != nil }

func recovered(w report.Worker) bool { return w.LastError != nil && !w.Failing() }

func TestFailingAppendsAreReportedUntilRepaired(t *testing.T) {
	const fullDisk = `
CREATE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE disk_full; END $$;
CREATE TRIGGER fail BEFORE INSERT ON daybook.events EXECUTE FUNCTION fail()`
	t.Parallel()
	for _, c := range []struct {
		cause         report.Cause
		object        string
		fault, repair func(*reportedStore)
	}{
		{
			report.MissingPrivilege, "table events",
			func(s *reportedStore) { s.alter("REVOKE INSERT ON daybook.events FROM") },
			func(s *reportedStore) { s.alter("GRANT INSERT ON daybook.events TO") },
		},
		{
			report.DiskFull, "",
			func(s *reportedStore) { livetest.Exec(s.t, s.owner, fullDisk) },
			func(s *reportedStore) { livetest.Exec(s.t, s.owner, "DROP TRIGGER fail ON daybook.events") },
		},
	} {
		t.Run(string(c.cause), func(t *testing.T) {
			s := newReportedStore(t)
			app := s.start(daybook.API)
			s.start(daybook.Projections) // or the view would lack a worker after half a minute
			c.fault(s)
			if _, err := app.Send(t.Context(), "1", apptest.Place{Cents: 500}); err == nil {
				t.Fatal("the command succeeded")
			}
			p, w := s.await(report.Append, report.Worker.Failing)
			if w.LastError.Cause != c.cause || w.LastError.Object != c.object || !slices.Equal(p.Roles, []string{"api"}) {
				t.Errorf("got %+v from roles %v, want %s of %q from the role api", w.LastError, p.Roles, c.cause, c.object)
			}
			h := s.awaitState(app, "unavailable")
			if h.Ready || !strings.Contains(h.Reason, c.cause.Remedy()) || !strings.Contains(s.log.String(), "appends fail") {
				t.Errorf("got health %+v and log %q, want both to report the failure", h, s.log.String())
			}

			c.repair(s)
			s.await(report.Append, recovered) // without a command or a call of Health
			s.awaitState(app, "running")
			if n := livetest.QueryValue[int](t, s.owner, "SELECT count(*) FROM daybook.events"); n != 0 {
				t.Errorf("the probes left %d events", n)
			}
		})
	}
}

func TestDeniedReadsAreCountedAsFaults(t *testing.T) {
	t.Parallel()
	type read func(context.Context, *postgres.Store) error
	stream := eventstore.NewStreamID("order", "1")
	for table, read := range map[string]read{
		"event_tags": func(ctx context.Context, s *postgres.Store) error {
			return livetest.Engine(s).ReadTagged(ctx, tagging.Query{Types: []string{"order.placed"}}, nil)
		},
		"stream_snapshots": func(ctx context.Context, s *postgres.Store) error {
			_, _, err := s.Snapshots().Load(ctx, stream, "v1", 0)
			return err
		},
		"events": func(ctx context.Context, s *postgres.Store) (err error) {
			for _, err = range s.ReadStream(ctx, stream, eventstore.Range{}) {
			}
			return err
		},
	} {
		t.Run(table, func(t *testing.T) {
			s := newReportedStore(t)
			store, err := s.newApp().Open(t.Context()) // without Run, the faults start the report
			livetest.Check(t, err)
			s.alter("REVOKE SELECT ON daybook." + table + " FROM")
			for range 3 {
				apptest.WantError(t, read(t.Context(), store), "permission denied")
			}
			r := s.awaitResult(report.Work{Kind: report.StoreWork, Name: "load"}, troubled)
			if r.Failed != 3 || r.LastError.Cause != report.MissingPrivilege || r.LastError.Object != "table "+table {
				t.Errorf("got %+v with %+v, want 3 failures that name the table", r, r.LastError)
			}
		})
	}
}

func TestAppWithoutRunReportsFailingAppends(t *testing.T) {
	s := newReportedStore(t)
	app := s.newApp()
	apptest.PlaceOrder(t, app, "1")
	s.alter("REVOKE INSERT ON daybook.events FROM")
	if _, err := app.Send(t.Context(), "2", apptest.Place{Cents: 500}); err == nil {
		t.Fatal("the command succeeded")
	}
	s.await(report.Append, report.Worker.Failing)
}

func TestFailureOfViewOutlastsRetriesAndHandover(t *testing.T) {
	s := newReportedStore(t)
	api, first := s.start(daybook.API), s.start(daybook.Projections)
	s.alter("REVOKE INSERT ON ALL TABLES IN SCHEMA readmodels FROM")
	apptest.PlaceOrder(t, api, "1")
	old, began := s.await(report.Consumer, report.Worker.Failing)
	if began.LastError.Cause != report.MissingPrivilege || !strings.HasPrefix(began.LastError.Object, "table status") {
		t.Errorf("got %+v, want the missing privilege on the view's table", began.LastError)
	}
	if !slices.Contains(old.Leases, report.Lease{Consumer: began.Name, Version: began.Version}) {
		t.Errorf("got leases %v, want that of the view", old.Leases)
	}

	second := s.start(daybook.Projections)
	first.Close()
	_, w := s.await(report.Consumer, func(w report.Worker) bool { return w.Failing() && w.Owner != began.Owner })
	if drift := w.FailingSince.Sub(began.FailingSince); drift > w.LastError.At.Sub(began.FailingSince)/2 {
		t.Errorf("the failure began at %v under the new owner, want %v", w.FailingSince, began.FailingSince)
	}
	s.awaitState(second, "unavailable")
	s.awaitState(api, "degraded")

	s.alter("GRANT INSERT ON ALL TABLES IN SCHEMA readmodels TO")
	s.await(report.Consumer, recovered)
	s.awaitState(second, "running")
	s.awaitState(api, "running")
}

func TestUnwritableReportCostsNoLease(t *testing.T) {
	t.Parallel()
	for name, fault := range map[string]func(*reportedStore){
		"table":    func(s *reportedStore) { s.alter("REVOKE ALL ON daybook.processes FROM") },
		"function": func(s *reportedStore) { s.alter("REVOKE EXECUTE ON FUNCTION daybook.write_report FROM PUBLIC,") },
		"lock": func(s *reportedStore) {
			tx, err := s.owner.Begin(s.t.Context())
			livetest.Check(s.t, err)
			s.t.Cleanup(func() { _ = tx.Rollback(context.Background()) })
			livetest.Exec(s.t, tx, "LOCK TABLE daybook.processes")
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newReportedStore(t)
			app := s.start()
			s.await(report.Consumer, func(w report.Worker) bool { return w.Name == "status" && w.State == "running" })
			const lease = "FROM daybook.segments WHERE consumer = 'status'"
			epoch := livetest.QueryValue[int](t, s.owner, "SELECT epoch "+lease)
			fault(s)
			until := livetest.QueryValue[time.Time](t, s.owner, "SELECT now() + interval '19 seconds'") // a renewal in 9 s
			livetest.Until(t, s.owner, "the lease is renewed", "SELECT expires_at > $1 "+lease, until)
			livetest.Eventually(t, "the App is ready", func() bool { return app.Health(t.Context()).Ready }) // a lock interrupts a slow call
			if got := livetest.QueryValue[int](t, s.owner, "SELECT epoch "+lease); got != epoch {
				t.Errorf("got lease epoch %d, want %d", got, epoch)
			}
			if log := s.log.String(); name != "lock" && !strings.Contains(log, "daybook grants") {
				t.Errorf("got log %q, want the remedy", log)
			}
		})
	}
}

func TestHealthIsStartingUntilWorkersRun(t *testing.T) {
	testscale.Long(t)
	app := apptest.New(t, pgtest.New(t), apptest.RegisterShop, daybook.Workers)
	livetest.Check(t, app.Migrate(t.Context()))
	livetest.Check(t, app.Run(t.Context(), func(ctx context.Context) error {
		h := app.Health(ctx)
		for ; h.State == "starting"; h = app.Health(ctx) {
			if h.Ready || h.Reason != "" {
				t.Errorf("got %+v, want it not ready and without a reason", h)
			}
		}
		if strings.Contains(h.Reason, "call Run") {
			t.Errorf("got %+v while Run is active", h)
		}
		return nil
	}))
}

// reportWrites is a pgx tracer that counts the statements that write a report.
type reportWrites struct{ alone, carried, withWorkers atomic.Int64 }

func (w *reportWrites) count(n *atomic.Int64, sql string, args []any) {
	if strings.Contains(sql, "write_report") {
		n.Add(1)
		if strings.Contains(fmt.Sprint(args...), `"workers":`) {
			w.withWorkers.Add(1)
		}
	}
}

func (w *reportWrites) TraceQueryStart(ctx context.Context, _ *pgx.Conn, q pgx.TraceQueryStartData) context.Context {
	w.count(&w.alone, q.SQL, q.Args)
	return ctx
}

func (w *reportWrites) TraceBatchQuery(_ context.Context, _ *pgx.Conn, q pgx.TraceBatchQueryData) {
	w.count(&w.carried, q.SQL, q.Args)
}

func (*reportWrites) TraceBatchStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceBatchStartData) context.Context {
	return ctx
}
func (*reportWrites) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}
func (*reportWrites) TraceBatchEnd(context.Context, *pgx.Conn, pgx.TraceBatchEndData) {}

func TestIdleOwnerSendsReportWithRenewals(t *testing.T) {
	s := newReportedStore(t)
	var writes reportWrites
	cfg := s.pool.Config()
	cfg.ConnConfig.Tracer = &writes
	s.pool = livetest.Connect(t, cfg)
	s.start()
	livetest.Eventually(t, "a renewal carries the report, and the next one costs neither a statement nor a rewrite", func() bool {
		carried, others := writes.carried.Load(), writes.alone.Load()+writes.withWorkers.Load()
		livetest.Eventually(t, "a renewal carries the report", func() bool { return writes.carried.Load() > carried })
		return carried > 0 && writes.alone.Load()+writes.withWorkers.Load() == others
	})
	if n := livetest.QueryValue[int](t, s.owner, "SELECT count(*) FROM daybook.processes"); n != 1 {
		t.Errorf("got %d rows for one App, want 1", n)
	}
}

// An inline view may concern only some appends, so its missing privilege must not take every replica out of service.
func TestPartlyFailingAppendsLeaveTheAppReady(t *testing.T) {
	s := newReportedStore(t)
	view := apptest.StatusView("totals")
	view.Inline = true
	register := func(app *daybook.App) { registerStatusView(app); app.Project(view) }
	livetest.Check(t, apptest.New(t, s.owner, register).Migrate(t.Context()))
	s.alter("GRANT SELECT ON ALL TABLES IN SCHEMA readmodels TO")
	app := apptest.New(t, s.pool, register, daybook.API, daybook.Projections)
	livetest.Start(t, func(ctx context.Context) error { return app.Run(ctx) })
	s.awaitState(app, "running")
	var h eventstore.Health
	livetest.Eventually(t, "Health names the command type and the table of the inline view", func() bool {
		if _, err := app.Send(t.Context(), "1", apptest.Place{Cents: 500}); err == nil {
			t.Fatal("the command succeeded")
		}
		if h = app.Health(t.Context()); !h.Ready {
			t.Fatalf("got %+v, want a ready App", h)
		}
		return h.State == "degraded" && strings.Contains(h.Reason, "Command type order.place has failed") && strings.Contains(h.Reason, "table totals")
	}, func() string { return h.State + ": " + h.Reason })
	s.alter("GRANT INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA readmodels TO")
	apptest.PlaceOrder(t, app, "1")
	s.awaitState(app, "running")
}
