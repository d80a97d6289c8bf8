package overview_test

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/internal/store/blocking"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// session opens a connection of the owner with an application name.
func (s system) session(application string) *pgx.Conn {
	cfg := s.owner.Config().ConnConfig
	cfg.RuntimeParams["application_name"] = application
	conn, err := pgx.ConnectConfig(s.Context(), cfg)
	livetest.Check(s, err)
	s.Cleanup(func() { _ = conn.Close(context.Background()) })
	return conn
}

// hold leaves a transaction open after sql, and returns its process.
func (s system) hold(application, sql string) uint32 {
	conn := s.session(application)
	livetest.Exec(s, conn, "BEGIN; SET LOCAL search_path = daybook; "+sql)
	return conn.PgConn().PID()
}

// queue returns the process of sql once it waits for a lock.
func (s system) queue(application, sql string) uint32 {
	conn := s.session(application)
	pid := conn.PgConn().PID()
	done := make(chan struct{})
	go func() {
		defer close(done)
		_, _ = conn.Exec(s.Context(), sql) // ends with the test
	}()
	s.Cleanup(func() {
		_, _ = s.owner.Exec(context.Background(), "SELECT pg_terminate_backend($1)", pid)
		<-done
	})
	livetest.Until(s, s.owner, "the statement waits", fmt.Sprintf("SELECT pg_blocking_pids(%d) <> '{}'", pid))
	return pid
}

func (s system) wantLock(r overview.Reading, severity overview.Severity, parts ...string) {
	s.Helper()
	if len(r.Problems) != 1 || r.Problems[0].Kind != overview.TableLocked || r.Problems[0].Severity != severity {
		s.Fatalf("got %+v, want one %s line about the lock", r.Problems, severity)
	}
	for _, part := range parts {
		if line := r.Problems[0].Summary + " " + r.Problems[0].Remedy; !strings.Contains(line, part) {
			s.Errorf("%q lacks %q", line, part)
		}
	}
	if data, err := json.Marshal(r); err != nil || strings.Contains(string(data), "secret") {
		s.Errorf("the reading quotes a statement, or has the error %v: %s", err, data)
	}
}

func TestLockHolderIsNamed(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const view = "CREATE SCHEMA readmodels; CREATE TABLE readmodels.orders_v1 (n int); CREATE TABLE readmodels.orders_v2 (n int)"
	for name, test := range map[string]func(system){
		"all tables, for a role without statistics and without a free connection": func(s system) {
			tables := livetest.QueryColumn[string](s, s.owner, "SELECT tablename::text FROM pg_tables WHERE schemaname = 'daybook'")
			pid := s.hold("psql", "LOCK "+strings.Join(tables, ", "))
			conn, err := s.reader.Acquire(s.Context())
			livetest.Check(s, err)
			defer conn.Release()
			r := s.read()
			s.wantLock(r, overview.Warning, fmt.Sprintf(`against reads and writes by process %d (application "psql", role `, pid), "open for at least", "is unknown")
			if r.Has(overview.PartLog) || r.Has(overview.PartConsumers) || r.Has(overview.PartSagas) {
				s.Errorf("only %v are unknown", r.Unknown)
			}
		},
		"an index on the log": func(s system) {
			s.reader = s.owner
			pid := s.hold("psql", "/* secret */ CREATE UNIQUE INDEX ON events (position) WHERE type = 'secret'")
			s.queue("shop", "BEGIN; LOCK daybook.events IN ROW EXCLUSIVE MODE")
			r := s.read()
			s.wantLock(r, overview.Critical, "Table daybook.events is locked against writes", "idle after CREATE INDEX", "1 session", fmt.Sprintf("pg_terminate_backend(%d)", pid))
			if len(r.Unknown) > 0 {
				s.Errorf("%v are unknown, although reads pass", r.Unknown)
			}
		},
		"a statement behind a reader": func(s system) {
			s.reader = s.owner
			reader := s.hold("report", "SELECT 'secret' FROM streams")
			ddl := s.queue("migration", "ALTER TABLE daybook.streams ADD secret int")
			s.queue("shop", "SELECT FROM daybook.streams")
			r := s.read()
			s.wantLock(r, overview.Critical, "running ALTER TABLE", fmt.Sprintf(`waits for process %d (application "report"`, reader),
				"2 sessions", fmt.Sprintf("pg_cancel_backend(%d)", ddl))
		},
		"a prepared transaction": func(s system) {
			id := livetest.QueryColumn[string](s, s.owner, "SELECT current_database()::text")[0]
			s.hold("psql", "LOCK timers IN SHARE MODE; PREPARE TRANSACTION '"+id+"'")
			defer s.owner.Exec(s.Context(), "ROLLBACK PREPARED '"+id+"'")
			s.queue("shop", "DELETE FROM daybook.timers")
			s.wantLock(s.read(), overview.Critical, fmt.Sprintf("by the prepared transaction %q", id), "1 session")
		},
		"a view, over several short readings": func(s system) {
			s.exec(build(1, "active", "auto"), view)
			s.hold("psql", "LOCK readmodels.orders_v1 IN SHARE MODE")
			var monitor overview.Monitor
			var r overview.Reading
			livetest.Eventually(s, "the lock is lasting", func() bool {
				ctx, cancel := context.WithTimeout(s.Context(), 2*time.Second)
				defer cancel()
				r, _ = monitor.ReadParts(ctx, s.reader, "")
				return r.HeldUp()
			})
			s.wantLock(s.read(), overview.Warning, "Table readmodels.orders_v1 is locked against writes")
		},
		"harmless locks": func(s system) {
			s.exec(build(1, "active", "auto"), view, "CREATE TABLE public.other (n int)")
			s.hold("vacuum", "LOCK events IN SHARE UPDATE EXCLUSIVE MODE")
			s.hold("pg_dump", "LOCK events, streams IN ACCESS SHARE MODE")
			s.hold("build", "LOCK readmodels.orders_v2, public.other")
			migration := s.session("migration")
			livetest.Eventually(s, "a migration is short", func() bool { // on a slow machine, its lock can really last
				began := time.Now()
				livetest.Exec(s, migration, "BEGIN; LOCK daybook.timers")
				var took time.Duration
				done := make(chan error, 1)
				go func() {
					_, err := migration.Exec(s.Context(), "SELECT pg_sleep(0.1); COMMIT") // so that the reading meets it
					took = time.Since(began)
					done <- err
				}()
				r := s.read()
				livetest.Check(s, <-done)
				if took < blocking.Lasting && len(r.Problems) > 0 {
					s.Errorf("got %+v, want no problem", r.Problems)
				}
				return took < blocking.Lasting
			})
		},
		"appends behind a row": func(s system) {
			s.reader = s.owner
			pid := s.hold("shop", "LOCK streams IN ROW EXCLUSIVE MODE; SELECT pg_advisory_xact_lock(1)")
			s.queue("shop", "SELECT pg_advisory_xact_lock(1)")
			livetest.Eventually(s, "the blocker is found", func() bool {
				b := s.read().Log.Blocker
				return b != nil && b.PID == int(pid)
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(newSystem(t))
		})
	}
}
