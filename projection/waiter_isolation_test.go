package projection

import (
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// A serializable read fails if it passes over the write of a transaction that has itself missed an earlier commit. The
// workers of an earlier release write like that behind a pooler.
func TestReadsRepeatAfterASerializationFailure(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for name, c := range map[string]struct {
		table, column string
		behind        bool // only a long wait checks that the log reaches its token
	}{
		"wait":           {"daybook.segments", "floor", false},
		"end of the log": {"daybook.events", "actor", true},
		"read":           {"readmodels.isolated_v1", "sum", false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ctx := t.Context()
			v := counts("isolated")
			w := newFixture(t, v)
			stop := w.start(w.runner(Config{}, v))
			token := w.append("s", added{7})
			w.wait(token, v)
			stop()
			if c.behind {
				token = w.append("s", added{0})
			}

			cfg, err := pgxpool.ParseConfig(pgtest.URL(w.pool))
			livetest.Check(t, err)
			cfg.ConnConfig.RuntimeParams["default_transaction_isolation"] = "serializable"
			cfg.ConnConfig.DefaultQueryExecMode = pgx.QueryExecModeExec // the statement takes its snapshot before it waits for the lock
			serializable := livetest.Connect(t, cfg)
			livetest.Exec(t, w.pool, "CREATE TABLE missed AS SELECT 1 AS n")
			livetest.Exec(t, w.pool, "ALTER TABLE "+c.table+" DISABLE TRIGGER USER; ALTER TABLE daybook.events ENABLE TRIGGER register") // events refuses updates
			pivot, err := serializable.Begin(ctx)
			livetest.Check(t, err)
			defer pivot.Rollback(ctx)
			_, err = pivot.Exec(ctx, "SELECT FROM missed; LOCK "+c.table+"; UPDATE "+c.table+" SET "+c.column+" = "+c.column)
			livetest.Check(t, err)
			livetest.Exec(t, serializable, "UPDATE missed SET n = 2")

			done := make(chan error, 1)
			var sum int64
			go func() {
				row, err := v.Get(ctx, serializable, "s", AtLeast(token), Within(waitTimeout))
				sum = row.Sum
				done <- err
			}()
			livetest.Until(t, w.pool, "the read waits for the lock",
				"SELECT EXISTS (SELECT FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock')")
			livetest.Check(t, pivot.Commit(ctx))
			if c.behind {
				w.start(w.runner(Config{}, v))
			}
			if err := <-done; err != nil || sum != 7 {
				t.Errorf("got %d, %v; want 7", sum, err)
			}
		})
	}
}
