package livetest

import (
	"context"
	"crypto/rand"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
	"github.com/daybook-go/daybook/internal/testkit/pgserver"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

// Check fails the test immediately if err is not nil.
func Check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// Store opens a store that is closed when the test ends.
func Store(t testing.TB, pool *pgxpool.Pool, cfg pgstore.Config) *pgstore.Store {
	t.Helper()
	store, err := pgstore.New(t.Context(), pool, cfg)
	Check(t, err)
	t.Cleanup(store.Close)
	return store
}

// Connect opens a pool that is closed when the test ends.
func Connect(t testing.TB, cfg *pgxpool.Config) *pgxpool.Pool {
	t.Helper()
	pool, err := pgxpool.NewWithConfig(context.Background(), cfg)
	Check(t, err)
	t.Cleanup(pool.Close)
	return pool
}

// Server starts a PostgreSQL server that the test may crash, and returns a pool on its migrated database.
func Server(t testing.TB) (*pgserver.Server, *pgxpool.Pool) {
	t.Helper()
	server, err := pgserver.Start(t.Context(), pgserver.Options{})
	Check(t, err)
	t.Cleanup(func() { Check(t, server.Close()) })
	cfg, err := pgxpool.ParseConfig(server.URL())
	Check(t, err)
	pool := Connect(t, cfg)
	Check(t, postgres.Migrate(t.Context(), pool, postgres.MigrateConfig{}))
	return server, pool
}

// RuntimeRole connects to the database of owner as a new role. The role has the privileges of [postgres.GrantsScript]
// and those in grants, such as "GRANT INSERT ON orders". Its name needs quoting.
func RuntimeRole(t testing.TB, owner *pgxpool.Pool, schema string, grants ...string) *pgxpool.Pool {
	t.Helper()
	name, password := "Run-time $$ "+rand.Text(), rand.Text()
	role := pgsql.Quote(name)
	script, err := postgres.GrantsScript(schema, name)
	Check(t, err)
	admin := pgtest.Superuser(t, owner)
	Exec(t, admin, "CREATE ROLE "+role+" LOGIN PASSWORD '"+password+"'")
	t.Cleanup(func() { Exec(t, admin, "DROP OWNED BY "+role+"; DROP ROLE "+role) }) // the server may outlive the test
	Exec(t, owner, script)
	for _, grant := range grants {
		Exec(t, owner, grant+" TO "+role)
	}
	cfg := owner.Config()
	cfg.ConnConfig.User, cfg.ConnConfig.Password = name, password
	return Connect(t, cfg)
}

// Exec runs a statement and returns the number of affected rows.
func Exec(t testing.TB, db pgsql.DB, sql string, args ...any) int64 {
	t.Helper()
	tag, err := db.Exec(context.Background(), sql, args...)
	if err != nil {
		t.Fatalf("%s: %v", sql, err)
	}
	return tag.RowsAffected()
}

// AllTenants returns a DB whose statements see all tenants in read models.
func AllTenants(db pgsql.DB) pgsql.DB {
	return pgsql.Batcher(func(ctx context.Context, b *pgx.Batch) pgx.BatchResults {
		return tenantsql.SendFor(ctx, db, tenantsql.AllTenants, b)
	})
}

// probe calls read with db. A test inspects the whole store, so if a read model demands a tenant, probe asks for all.
func probe(db pgsql.DB, read func(pgsql.DB) error) error {
	const noTenant = "DB014" // SQLSTATE
	err := read(db)
	if _, inTx := db.(pgx.Tx); !inTx && pgsql.Is(err, noTenant) {
		return read(AllTenants(db))
	}
	return err
}

// QueryValue returns the result of a query with one row and one column. Outside a transaction, and unless the connection
// names a tenant, it sees all tenants.
func QueryValue[T any](t testing.TB, db pgsql.DB, sql string, args ...any) T {
	t.Helper()
	var v T
	if err := probe(db, func(db pgsql.DB) error { return db.QueryRow(context.Background(), sql, args...).Scan(&v) }); err != nil {
		t.Fatalf("%s: %v", sql, err)
	}
	return v
}

// QueryColumn returns the values of a query with one column. It sees the same tenants as [QueryValue].
func QueryColumn[T any](t testing.TB, db pgsql.DB, sql string, args ...any) []T {
	t.Helper()
	var values []T
	err := probe(db, func(db pgsql.DB) (err error) {
		rows, _ := db.Query(context.Background(), sql, args...) // CollectRows returns the error
		values, err = pgx.CollectRows(rows, pgx.RowTo[T])
		return err
	})
	if err != nil {
		t.Fatalf("%s: %v", sql, err)
	}
	return values
}

// Until waits until a query returns true. NULL, which an aggregate returns for no rows, counts as false. The description
// names the condition in the failure message.
func Until(t testing.TB, db pgsql.DB, description, sql string, args ...any) {
	t.Helper()
	Eventually(t, description, func() bool { return QueryValue[pgtype.Bool](t, db, sql, args...).Bool })
}

// WantLeasesEndWithin checks that no stored lease or membership of a consumer lasts longer than d from now. Their expiry
// decides when another process may take over.
func WantLeasesEndWithin(t testing.TB, db pgsql.DB, d time.Duration) {
	t.Helper()
	const sql = `
SELECT consumer || ' until ' || expires_at
  FROM (SELECT consumer, expires_at FROM daybook.segments UNION ALL SELECT consumer, expires_at FROM daybook.members) leases
 WHERE expires_at > clock_timestamp() + $1::interval`
	if longer := QueryColumn[string](t, db, sql, d); len(longer) > 0 {
		t.Errorf("got the leases %q, want none that lasts more than %v", longer, d)
	}
}
