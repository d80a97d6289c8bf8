package e2e_test

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/worker/report"
	"github.com/daybook-go/daybook/projection"
)

// awaitStatus waits for a single, critical problem that contains text, or for no problem if text is empty.
func (s *reportedStore) awaitStatus(text string) {
	s.t.Helper()
	var got []overview.Problem
	livetest.Eventually(s.t, fmt.Sprintf("the status says %q", text), func() bool {
		r, err := overview.Read(s.t.Context(), s.owner, pgsql.DefaultSchema)
		livetest.Check(s.t, err)
		if got = r.Problems; text == "" {
			return len(got) == 0
		}
		return len(got) == 1 && got[0].Severity == overview.Critical && strings.Contains(got[0].Summary, text)
	}, func() string { return fmt.Sprintf("%+v", got) })
}

func TestViewWaitsForItsMissingTable(t *testing.T) {
	t.Parallel()
	for _, fault := range []string{"ALTER TABLE readmodels.status_v1 RENAME TO hidden", "DROP TABLE readmodels.status_v1 CASCADE"} {
		t.Run(strings.Fields(fault)[0], func(t *testing.T) {
			s := newReportedStore(t)
			s.alter("ALTER DEFAULT PRIVILEGES IN SCHEMA readmodels GRANT ALL ON TABLES TO")
			app := s.start()
			apptest.PlaceOrder(t, app, "1")
			livetest.Check(t, apptest.WaitIdle(t, app))
			livetest.Exec(t, s.owner, fault)
			apptest.PlaceOrder(t, app, "2")
			s.awaitStatus("because table readmodels.status_v1 does not exist")
			apptest.WantError(t, versions.Rebuild(t.Context(), s.owner, pgsql.DefaultSchema, "status"), "App.Migrate")

			if strings.HasPrefix(fault, "DROP") {
				livetest.Check(t, apptest.New(t, s.owner, registerStatusView).Migrate(t.Context()))
			} else {
				livetest.Exec(t, s.owner, "ALTER TABLE readmodels.hidden RENAME TO status_v1")
			}
			s.awaitStatus("")
			livetest.Check(t, apptest.WaitIdle(t, app))
			const counts = "SELECT (SELECT count(*) FROM readmodels.status) || ' rows, ' || (SELECT count(*) FROM daybook.letters) || ' dead letters'"
			if got, want := livetest.QueryValue[string](t, s.owner, counts), "2 rows, 0 dead letters"; got != want {
				t.Errorf("got %s, want %s", got, want)
			}
		})
	}
}

func TestOnlyOwnTablesExplainAFailure(t *testing.T) {
	s := newReportedStore(t)
	builds, err := versions.List(t.Context(), s.pool, pgsql.DefaultSchema, "status")
	livetest.Check(t, err)
	_, missing := s.pool.Exec(t.Context(), "SELECT FROM another_table")
	for _, failure := range []error{missing, context.DeadlineExceeded} {
		if err := builds[0].Diagnose(t.Context(), s.pool, failure); err != nil {
			t.Errorf("got %v, want no diagnosis", err)
		}
	}
}

func TestLockOnViewIsReportedWithItsProcess(t *testing.T) {
	s := newReportedStore(t)
	app := daybook.New(s.pool, daybook.Config{Logger: slog.New(slog.DiscardHandler), Projections: projection.Config{Timeout: 2 * time.Second}})
	t.Cleanup(app.Close)
	registerStatusView(app)
	apptest.Start(t, app)
	s.awaitState(app, "running")
	tx, err := s.owner.Begin(t.Context())
	livetest.Check(t, err)
	defer tx.Rollback(t.Context())
	livetest.Exec(t, tx, "LOCK readmodels.status_v1")
	apptest.PlaceOrder(t, app, "1")
	want := fmt.Sprintf("table readmodels.status_v1 (process %d)", tx.Conn().PgConn().PID())
	if _, w := s.await(report.Consumer, report.Worker.Failing); w.LastError.Cause != report.TableLocked || w.LastError.Object != want {
		t.Fatalf("got %+v, want a lock on %s", w.LastError, want)
	}
	s.awaitStatus(fmt.Sprintf("readmodels.status_v1 is locked against reads and writes by process %d", tx.Conn().PgConn().PID()))
	livetest.Check(t, tx.Rollback(t.Context()))
	s.awaitStatus("")
}
