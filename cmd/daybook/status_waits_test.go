package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// lockAll locks every table of the store, and returns the words that name the holder.
func lockAll(t *testing.T, pool *pgxpool.Pool) (holder string, release func()) {
	tables := livetest.QueryColumn[string](t, pool, "SELECT 'daybook.' || tablename FROM pg_tables WHERE schemaname = 'daybook'")
	tx, err := pool.Begin(t.Context())
	livetest.Check(t, err)
	release = func() { _ = tx.Rollback(context.Background()) }
	t.Cleanup(release)
	livetest.Exec(t, tx, "SET LOCAL application_name = psql; LOCK "+strings.Join(tables, ", "))
	return fmt.Sprintf(`process %d (application "psql"`, tx.Conn().PgConn().PID()), release
}

// wantNotice runs a command that has to wait, and calls release once it has said text. The command must then succeed.
func wantNotice(t *testing.T, line, text string, release func()) {
	var errOut livetest.LogBuffer
	cmd := rootCommand(&settings{out: io.Discard, errOut: &errOut})
	cmd.SetArgs(shellWords(line))
	done := make(chan error, 1)
	go func() { done <- cmd.ExecuteContext(t.Context()) }()
	livetest.Eventually(t, "the command says what it waits for", func() bool { return strings.Contains(errOut.String(), text) }, errOut.String)
	release()
	livetest.Check(t, <-done)
}

func TestCommandsNameTheHolderOfALock(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	free, locked := pgtest.New(t), pgtest.New(t)
	shards := daybook.NewShards(map[string]*pgxpool.Pool{"s1": free, "s2": locked}, daybook.Config{Logger: slog.New(slog.DiscardHandler)}, func(*daybook.App) {})
	t.Cleanup(shards.Close)
	livetest.Check(t, shards.Migrate(t.Context()))
	holder, release := lockAll(t, locked)
	one := " --database " + pgtest.URL(locked)

	var checks sync.WaitGroup
	checks.Go(func() {
		wantRun(t, "status --fail-on warning --shard-url s1="+pgtest.URL(free)+" --shard-url s2="+pgtest.URL(locked), exitProblem,
			"Shard s2: ", holder, "idle after LOCK", "pg_terminate_backend", "version unknown", "!cannot be read", "!Waiting")
	})
	checks.Go(func() {
		var got map[string]any
		out := wantRun(t, "status -o json --fail-on unreadable"+one, exitProblem, `"table_locked"`, `"statement": "LOCK"`)
		if err := json.Unmarshal([]byte(out), &got); err != nil || got["outbox"] != nil || got["log"] != nil || got["epoch"] != nil || got["unknown"] == nil {
			t.Errorf("want no values for the unknown parts, got error %v and %s", err, out)
		}
	})
	wantNotice(t, "worker list"+one, holder, func() {
		checks.Wait()
		release()
	})
}

func TestMissingStandbyIsTheOneCause(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	server, pool := livetest.Server(t)
	app := daybook.New(pool, daybook.Config{Logger: slog.New(slog.DiscardHandler), Roles: []daybook.Role{daybook.API}, Store: postgres.Config{MaxConns: 2}})
	t.Cleanup(app.Close)
	apptest.RegisterOrders(app)
	apptest.Start(t, app)
	var sent sync.WaitGroup
	defer sent.Wait()
	monitoring := pgtest.URL(livetest.RuntimeRole(t, pool, "daybook"))
	livetest.Exec(t, pool, `INSERT INTO daybook.consumers (consumer, version, kind, since) VALUES ('relay', 1, 'relay', now() - interval '1 day');
INSERT INTO daybook.segments (consumer, version, segment, first_partition, last_partition, expires_at) VALUES ('relay', 1, 0, 0, 63, now() - interval '1 minute')`)
	setStandbys := func(names string) {
		livetest.Exec(t, pool, "ALTER SYSTEM SET synchronous_standby_names = '"+names+"'")
		livetest.Exec(t, pool, "SELECT pg_reload_conf()")
	}
	setStandbys("ANY 2 (gone, lost)")
	defer setStandbys("")
	livetest.Until(t, pool, "the setting applies", "SELECT current_setting('synchronous_standby_names') <> ''")

	var orders int
	var unanswered atomic.Int32 // commits pass until the checkpointer has the setting too
	livetest.Eventually(t, "commits wait on both connections of the store", func() bool {
		if unanswered.Load() < 200 {
			unanswered.Add(1)
			orders++
			id := fmt.Sprint(orders)
			sent.Go(func() {
				_, _ = app.Send(t.Context(), id, apptest.Place{Cents: 1})
				unanswered.Add(-1)
			})
		}
		return livetest.QueryValue[int](t, pool, "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'") >= 2
	})
	livetest.Eventually(t, "Health names the standby", func() bool { return strings.Contains(app.Health(t.Context()).Reason, "Commits wait for a standby") })

	for _, url := range []string{server.URL(), monitoring} {
		wantRun(t, "status --fail-on no_worker --database "+url, exitProblem, "CRITICAL: Commits wait for a standby", "requires 2, and the server has 0", "!CRITICAL: The outbox relay")
	}
	wantNotice(t, "retire relay --reason removed --database "+server.URL(), "Waiting: Commits wait for a standby", func() { setStandbys("") })
}
