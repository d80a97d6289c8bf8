package report_test

import (
	"context"
	"errors"
	"net"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/report"
)

const schema = pgsql.DefaultSchema

// start runs a reporter with the given workers until stop is called.
func start(t *testing.T, pool *pgxpool.Pool, id string, sources ...func() report.Worker) (stop func()) {
	t.Helper()
	r := &report.Reporter{ID: id, Schema: schema, Roles: []string{"api"}}
	r.Connect = func(ctx context.Context, use func(context.Context, pgsql.Conn) error) error { return use(ctx, pool) }
	for _, source := range sources {
		r.Add(nil, source)
	}
	end := r.Start()
	stop = func() { end(context.Background()) }
	t.Cleanup(stop)
	return stop
}

// await returns the report of a process as soon as it satisfies ok.
func await(t *testing.T, pool *pgxpool.Pool, id string, ok func(report.Process) bool) report.Process {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(20 * time.Millisecond) {
		all, err := report.Read(t.Context(), pool, schema)
		if err != nil || time.Now().After(deadline) {
			t.Fatalf("waiting for the report of %s: got %+v, error %v", id, all, err)
		}
		for _, p := range all {
			if p.ID == id && ok(p) {
				return p
			}
		}
	}
}

func TestReportFollowsWorker(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	var tracker report.Tracker
	tracker.Fail(errors.New("no account for alice@example.com\x00"+strings.Repeat("x", 5000)), report.HandlerError)
	stop := start(t, pool, "a", func() report.Worker { return tracker.Fill(report.Worker{Kind: report.Append, State: "running"}) })

	p := await(t, pool, "a", func(p report.Process) bool { return p.Workers[0].Failing() })
	failure := p.Workers[0].LastError
	if p.State != report.Alive || p.PID == 0 || p.Build == "" || p.Roles[0] != "api" || time.Since(p.Started).Abs() > time.Minute {
		t.Errorf("got process %+v, want a live one with its details", p)
	}
	if failure.Cause != report.HandlerError || !strings.Contains(failure.Error, "alice") || len(failure.Error) > 1000 {
		t.Errorf("got failure %+v, want the shortened error of the handler", failure)
	}

	// The process still has the text in memory, and sends it with its next change.
	livetest.Exec(t, pool, "UPDATE daybook.erasures SET completed_at = clock_timestamp()")
	erased := func(p report.Process) {
		t.Helper()
		if got := p.Workers[0].LastError.Error; got != "[erased]" {
			t.Errorf("got error %q after an erasure, want [erased]", got)
		}
	}
	erased(await(t, pool, "a", func(report.Process) bool { return true }))
	tracker.Succeed()
	erased(await(t, pool, "a", func(p report.Process) bool { return !p.Workers[0].Failing() }))

	stop()
	await(t, pool, "a", func(p report.Process) bool { return p.State == report.Stopped })
}

func TestReportsAreBounded(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	livetest.Exec(t, pool, `
INSERT INTO daybook.processes (id, host, pid, build, version, roles, started_at, seen_at, expires_at, workers, skew)
SELECT n, '', n, '', '', '{}', now(), now(), now() - n * interval '1 minute', '[]', '0' FROM generate_series(1, 2000) n`)
	var sources []func() report.Worker
	for i := range 3000 {
		var tracker report.Tracker
		if i >= 2880 {
			tracker.Fail(errors.New(strings.Repeat("x", 100_000)), report.Other)
		}
		sources = append(sources, func() report.Worker { return tracker.Fill(report.Worker{Kind: report.Timers, Name: strconv.Itoa(i)}) })
	}
	start(t, pool, "a", sources...)
	p := await(t, pool, "a", func(report.Process) bool { return true })
	failing, texts := 0, 0
	for _, w := range p.Workers {
		if w.Failing() {
			failing, texts = failing+1, texts+len(w.LastError.Error)
		}
	}
	if len(p.Workers) != 2000 || failing != 120 || texts > 64_000 {
		t.Errorf("got %d workers, %d failing, with %d bytes of errors; want 2000, 120 and at most 64,000", len(p.Workers), failing, texts)
	}
	if n := livetest.QueryValue[int](t, pool, "SELECT count(*) FROM daybook.processes"); n != 100 {
		t.Errorf("got %d rows, want 100", n)
	}
}

func TestAppendsIgnoreErrorsOfTheRequest(t *testing.T) {
	t.Parallel()
	for _, err := range []error{
		&eventstore.ConflictError{}, &eventstore.InvalidError{}, eventstore.ErrBusy, context.Canceled, context.DeadlineExceeded,
		errors.New("refused by an inline view"), &net.OpError{Err: errors.New("another service is down")},
		&pgconn.PgError{Code: "23505"}, &pgconn.PgError{Code: "42501", Routine: "ExecWithCheckOptions"},
	} {
		if report.StoreEnding(err, 0) == report.Failed {
			t.Errorf("%v counts as a failure", err)
		}
	}
	if report.StoreEnding(personal.ErrNoKeys, 0) != report.Failed {
		t.Error("missing keys need an operator, but count as no failure")
	}
}

func TestClassify(t *testing.T) {
	t.Parallel()
	network := &net.OpError{Err: errors.New("refused")}
	for _, c := range []struct {
		err            error
		fallback, want report.Cause
		object         string
	}{
		{&pgconn.PgError{Code: "42501", Message: "permission denied for table events"}, report.Other, report.MissingPrivilege, "table events"},
		{&pgconn.PgError{Code: "42P01", Message: `relation "a" does not exist`}, report.HandlerError, report.MissingObject, `relation "a"`},
		{&pgconn.PgError{Code: "53100"}, report.HandlerError, report.DiskFull, ""},
		{&pgconn.PgError{Code: "25006"}, report.Other, report.ReadOnly, ""},
		{&pgconn.PgError{Code: "55P03"}, report.Other, report.Locked, ""},
		{eventstore.ErrNewerVersion, report.Other, report.NewerCode, ""},
		{personal.ErrNoKeys, report.HandlerError, report.KeysUnavailable, ""},
		{network, report.Other, report.DatabaseUnavailable, ""},
		{network, report.HandlerError, report.HandlerError, ""},
		{network, report.BrokerUnreachable, report.BrokerUnreachable, ""},
		{report.Mark(network, report.Gap, "topic a"), report.Other, report.Gap, "topic a"},
	} {
		if cause, object := report.Classify(c.err, c.fallback); cause != c.want || object != c.object {
			t.Errorf("%v with fallback %s: got %s of %q, want %s of %q", c.err, c.fallback, cause, object, c.want, c.object)
		}
	}
}

func TestReportDoesNotWaitForAStandby(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	_, pool := livetest.Server(t)
	restore := livetest.LoseStandby(t, pool)
	defer restore() // a write that waits would hold up the reporter's stop
	start(t, pool, "a")
	await(t, pool, "a", func(p report.Process) bool { return p.State == report.Alive })
}
