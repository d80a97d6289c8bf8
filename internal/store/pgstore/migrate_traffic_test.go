package pgstore_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/errgroup"

	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// releasedVersions are the schema versions of the releases.
var releasedVersions = []int{8, 15, 33, 55, 70}

// Every migration after the first release runs beside traffic and an open transaction that has locked all tables. New
// migrations are covered without a change here.
func TestMigrationsRunBesideTrafficAndAHeldLock(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for blocker, mode := range map[string]string{"pg_dump": "ACCESS SHARE", "writer": "ROW EXCLUSIVE"} {
		t.Run("Migrate beside a "+blocker, func(t *testing.T) {
			t.Parallel()
			pool := storeAtVersion(t, releasedVersions[0])
			blocked := 0
			for version := releasedVersions[0] + 1; version <= pgstore.Latest(); version++ {
				if migrateBesideBlocker(t, pool, version, blocker, mode) {
					blocked++
				}
			}
			if blocked < 5 {
				t.Errorf("the %s blocked %d migrations, want at least 5", blocker, blocked)
			}
		})
		for _, from := range releasedVersions {
			t.Run(fmt.Sprintf("script from %d beside a %s", from, blocker), func(t *testing.T) {
				t.Parallel()
				runScriptBesideBlocker(t, storeAtVersion(t, from), from, blocker, mode)
			})
		}
	}
}

func storeAtVersion(t *testing.T, version int) *pgxpool.Pool {
	t.Helper()
	pool := pgtest.Empty(t, pgtest.WithMaxConns(10))
	livetest.Check(t, pgstore.MigrateTo(t.Context(), pool, postgres.MigrateConfig{}, version))
	return pool
}

// migrateBesideBlocker applies one migration, and reports whether its first run had to give up.
func migrateBesideBlocker(t *testing.T, pool *pgxpool.Pool, version int, blocker, mode string) (blocked bool) {
	t.Helper()
	tables := storeTables(t, pool)
	held, pid := holdLocks(t, pool, tables, blocker, mode)
	blocked = conflicts(tables, mode, version, version)
	if blocked {
		neverQueued := startTraffic(t, pool, tables, "NOWAIT")
		ctx, giveUp := context.WithCancel(t.Context())
		defer giveUp()
		err := pgstore.MigrateTo(ctx, pool, postgres.MigrateConfig{Logger: slog.New(slog.NewTextHandler(onWrite(giveUp), nil))}, version)
		for _, part := range []string{fmt.Sprintf("migration %03d", version), fmt.Sprint("session ", pid), blocker, "holds a lock on daybook.", "migrate again"} {
			if !errors.Is(err, context.Canceled) || !strings.Contains(err.Error(), part) {
				t.Errorf("got %v, want a cancellation that says %q", err, part)
			}
		}
		if err := neverQueued.stop(); err != nil {
			t.Errorf("migration %d made traffic queue while it waited: %v", version, err)
		}
		livetest.Check(t, held.Rollback(t.Context()))
	}
	traffic := startTraffic(t, pool, tables, "")
	livetest.Check(t, pgstore.MigrateTo(t.Context(), pool, postgres.MigrateConfig{}, version))
	livetest.Check(t, traffic.stop())
	if !blocked {
		livetest.Check(t, held.Rollback(t.Context()))
	}
	return blocked
}

func runScriptBesideBlocker(t *testing.T, pool *pgxpool.Pool, from int, blocker, mode string) {
	t.Helper()
	script, err := postgres.MigrationScript(postgres.MigrateConfig{From: from})
	livetest.Check(t, err)
	tables := storeTables(t, pool)
	held, _ := holdLocks(t, pool, tables, blocker, mode)
	traffic := startTraffic(t, pool, tables, "")
	var migration errgroup.Group
	migration.Go(func() error {
		return pgx.BeginFunc(t.Context(), pool, func(tx pgx.Tx) error {
			_, err := tx.Exec(t.Context(), script, pgx.QueryExecModeSimpleProtocol)
			return err
		})
	})
	if conflicts(tables, mode, from+1, pgstore.Latest()) {
		neverQueued := startTraffic(t, pool, tables, "NOWAIT")
		awaitWaitingMigration(t, pool)
		neverQueued.awaitProgress(t)
		if err := neverQueued.stop(); err != nil {
			t.Errorf("the script made traffic queue while it waited: %v", err)
		}
		livetest.Check(t, held.Rollback(t.Context()))
	}
	livetest.Check(t, migration.Wait())
	livetest.Check(t, traffic.stop())
	if got := queryValue[int](t, pool, `SELECT max(version) FROM daybook.migrations`); got != pgstore.Latest() {
		t.Errorf("got schema version %d, want %d", got, pgstore.Latest())
	}
}

// conflicts reports whether one of the migrations from first to last needs a lock that a holder of mode on tables excludes.
func conflicts(tables []string, mode string, first, last int) bool {
	for version := first; version <= last; version++ {
		needed, noWrites := pgstore.MigrationLocks(version)
		if mode != "ACCESS SHARE" {
			needed = append(needed, noWrites...)
		}
		if slices.ContainsFunc(needed, func(table string) bool { return slices.Contains(tables, "daybook."+table) }) {
			return true
		}
	}
	return false
}

func awaitWaitingMigration(t *testing.T, pool *pgxpool.Pool) {
	t.Helper()
	livetest.Until(t, pool, "the migration waits", `
SELECT EXISTS (SELECT FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'PgSleep' AND query LIKE 'DO $%')`)
}

// storeTables leaves out the tables that a migration drops, because traffic could not lock them afterwards.
func storeTables(t *testing.T, pool *pgxpool.Pool) []string {
	t.Helper()
	return livetest.QueryColumn[string](t, pool, `
SELECT oid::regclass::text FROM pg_class WHERE relnamespace = 'daybook'::regnamespace AND relkind IN ('r', 'p') AND NOT relispartition
   AND relname NOT IN ('command_offers', 'snapshots')`)
}

func holdLocks(t *testing.T, pool *pgxpool.Pool, tables []string, application, mode string) (tx pgx.Tx, pid int) {
	t.Helper()
	tx = beginTx(t, pool)
	mustExec(t, tx, "SET LOCAL application_name = "+application+"; LOCK TABLE "+strings.Join(tables, ", ")+" IN "+mode+" MODE")
	return tx, queryValue[int](t, tx, "SELECT pg_backend_pid()")
}

// onWrite is a log destination that calls the function for each record.
type onWrite func()

func (f onWrite) Write(p []byte) (int, error) {
	f()
	return len(p), nil
}

// traffic is a set of writers. Each transaction locks two tables, in any order, as the workers of a store do.
type traffic struct {
	transactions atomic.Int64
	// stop ends the traffic, and returns the first error of a transaction.
	stop func() error
}

// startTraffic returns once the traffic flows. With the option NOWAIT, a transaction fails if it would have to queue.
func startTraffic(t *testing.T, pool *pgxpool.Pool, tables []string, option string) *traffic {
	t.Helper()
	var stopped atomic.Bool
	var writers errgroup.Group
	tr := &traffic{stop: sync.OnceValue(func() error {
		stopped.Store(true)
		return writers.Wait()
	})}
	t.Cleanup(func() { _ = tr.stop() }) // the test has checked the error, unless it failed earlier
	for seed := range uint64(2) {
		random := rand.New(rand.NewPCG(seed, 0))
		lockOne := func() string {
			return "LOCK TABLE " + tables[random.IntN(len(tables))] + " IN ROW EXCLUSIVE MODE " + option + "; "
		}
		writers.Go(func() (first error) {
			for !stopped.Load() {
				_, err := pool.Exec(context.Background(), lockOne()+"SELECT pg_sleep(0.001); "+lockOne())
				if err != nil && !pgsql.Is(err, pgsql.LockNotAvailable) {
					return err
				}
				first = cmp.Or(first, err)
				tr.transactions.Add(1)
			}
			return first
		})
	}
	tr.awaitProgress(t)
	return tr
}

func (tr *traffic) awaitProgress(t *testing.T) {
	t.Helper()
	goal := tr.transactions.Load() + 100
	livetest.Eventually(t, "traffic goes on", func() bool { return tr.transactions.Load() >= goal })
}

// The migrator reads a migration's locks from its text. A lock that it misses would be requested while it holds others.
func TestMigrationsTakeOnlyTheLocksThatAreFoundInThem(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := storeAtVersion(t, releasedVersions[0])
	script, err := postgres.MigrationScript(postgres.MigrateConfig{})
	livetest.Check(t, err)
	for version := releasedVersions[0] + 1; version <= pgstore.Latest(); version++ {
		_, text, _ := strings.Cut(script, fmt.Sprintf("\n-- %03d_", version))
		text, _, _ = strings.Cut(text, fmt.Sprintf("\n-- %03d_", version+1))
		existing := queryValue[[]uint32](t, pool, `SELECT array_agg(oid) FROM pg_class WHERE relkind IN ('r', 'p', 'v') AND NOT relispartition`)
		tx := beginTx(t, pool)
		mustExec(t, tx, "-- "+text, pgx.QueryExecModeSimpleProtocol)
		noAccess, noWrites := pgstore.MigrationLocks(version)
		for modes, found := range map[string][]string{
			"{AccessExclusiveLock,ExclusiveLock}": noAccess,
			"{ShareLock,ShareRowExclusiveLock}":   slices.Concat(noAccess, noWrites),
		} {
			for _, table := range livetest.QueryColumn[string](t, tx, `
SELECT c.relname::text FROM pg_locks l JOIN pg_class c ON c.oid = l.relation
 WHERE l.pid = pg_backend_pid() AND l.relation = ANY ($1) AND l.mode = ANY ($2::text::text[])`, existing, modes) {
				if !slices.Contains(found, table) {
					t.Errorf("migration %d takes one of %s on %s: begin it with LOCK TABLE {schema}.%[3]s", version, modes, table)
				}
			}
		}
		mustCommit(t, tx)
	}
}

// A role's time limits and isolation level are meant for commands. They end neither the wait nor the migration.
func TestMigrateIgnoresTheRolesLimits(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := storeAtVersion(t, 15)
	held, _ := holdLocks(t, pool, storeTables(t, pool), "pg_dump", "ACCESS SHARE")
	cfg := pool.Config()
	cfg.AfterConnect = func(ctx context.Context, conn *pgx.Conn) error {
		_, err := conn.Exec(ctx, `
SELECT set_config(name, value, false) FROM (VALUES ('statement_timeout', '2s'), ('transaction_timeout', '2s'), ('lock_timeout', '1ms'),
  ('default_transaction_isolation', 'serializable')) v(name, value) WHERE current_setting(name, true) IS NOT NULL`)
		return err
	}
	var migration errgroup.Group
	limited := livetest.Connect(t, cfg)
	migration.Go(func() error {
		return postgres.Migrate(t.Context(), limited, postgres.MigrateConfig{Logger: slog.New(slog.DiscardHandler)})
	})
	livetest.Until(t, pool, "a statement of the migration outlasts the limits", `
SELECT EXISTS (SELECT FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'PgSleep' AND now() - query_start > interval '2.2s')`)
	livetest.Check(t, held.Rollback(t.Context()))
	livetest.Check(t, migration.Wait())
}
