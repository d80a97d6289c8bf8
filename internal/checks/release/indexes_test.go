package release_test

import (
	"context"
	"net/url"
	"path/filepath"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/checks/release"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// A worker is killed while it loads a table whose indexes it has dropped. A worker without DDL rights takes over.
func TestBuildWithoutIndexesIsTakenOver(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	programs := map[string]string{}
	for _, commit := range []string{workingTree, release.Commit} {
		bin, err := buildOnce(commit, "internal/checks/release/library")()
		livetest.Check(t, err)
		programs[commit] = filepath.Join(bin, "library")
	}
	for commit, first := range programs {
		t.Run(commit, func(t *testing.T) {
			t.Parallel()
			testBuildWithoutIndexesIsTakenOver(t, first, programs[workingTree])
		})
	}
}

// workerURL returns the URL of a new role without DDL rights. The store must have the current schema.
func workerURL(t *testing.T, pool *pgxpool.Pool) string {
	role := livetest.RuntimeRole(t, pool, "daybook", "GRANT USAGE ON SCHEMA readmodels", "GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA readmodels")
	worker, err := url.Parse(pgtest.URL(pool))
	livetest.Check(t, err)
	worker.User = url.UserPassword(role.Config().ConnConfig.User, role.Config().ConnConfig.Password)
	return worker.String()
}

func testBuildWithoutIndexesIsTakenOver(t *testing.T, first, successor string) {
	pool := pgtest.Empty(t)
	owner := pgtest.URL(pool)
	for _, args := range [][]string{{"migrate", "1"}, {"fill", "1"}, {"work", "1"}, {"migrate", "2"}} {
		output(t, command(t, owner, first, args...))
	}
	victimURL := owner
	if first == successor {
		victimURL = workerURL(t, pool)
	}
	indexes := func(table string) int {
		return livetest.QueryValue[int](t, pool, "SELECT count(*) FROM pg_index WHERE indrelid = $1::text::regclass AND indisvalid", table)
	}

	livetest.Exec(t, pool, `
		CREATE FUNCTION hold() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM pg_advisory_xact_lock_shared(7); RETURN NULL; END $$;
		CREATE TRIGGER hold AFTER INSERT ON readmodels.books_v2 EXECUTE FUNCTION hold()`)
	holder, err := pgx.Connect(t.Context(), owner)
	livetest.Check(t, err)
	defer holder.Close(context.Background())
	livetest.Exec(t, holder, "SELECT pg_advisory_lock(7)")
	victim := command(t, victimURL, first, "work", "2")
	livetest.Check(t, victim.Start())
	livetest.Until(t, pool, "the load", `SELECT EXISTS (SELECT FROM pg_stat_activity WHERE datname = current_database() AND $1 = ANY (pg_blocking_pids(pid)))`,
		holder.PgConn().PID())
	output(t, command(t, owner, first, "migrate", "2")) // it does not wait for the load
	livetest.Check(t, victim.Process.Kill())
	_ = victim.Wait() // it was killed
	livetest.Exec(t, holder, "SELECT pg_advisory_unlock(7)")
	if n := indexes("readmodels.books_v2"); n != 1 {
		t.Fatalf("the killed worker has left %d indexes, want only the primary key", n)
	}

	expireCrashed(t, pool)
	output(t, command(t, owner, successor, "migrate", "2"))
	output(t, command(t, workerURL(t, pool), successor, "work", "2"))
	active := livetest.QueryValue[int](t, pool, "SELECT version FROM daybook.projection_versions WHERE role = 'active'")
	rows := livetest.QueryValue[int](t, pool, "SELECT count(*) FROM readmodels.books")
	if n := indexes("readmodels.books_v2"); active != 2 || rows != 3000 || n != 3 {
		t.Errorf("version %d is active with %d rows, and version 2 has %d indexes; want 2, 3000 and 3", active, rows, n)
	}
}
