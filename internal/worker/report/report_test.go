package report_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore/postgres/postgrestest"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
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
	pool := postgrestest.New(t)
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
