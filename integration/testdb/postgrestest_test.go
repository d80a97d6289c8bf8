package testdb_test

import (
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/eventstore/postgres/postgrestest"
	"github.com/daybook-go/daybook/internal/store/pgstore"
)

func queryValue[T any](t *testing.T, pool *pgxpool.Pool, sql string, args ...any) T {
	t.Helper()
	rows, err := pool.Query(t.Context(), sql, args...)
	if err != nil {
		t.Fatal(err)
	}
	v, err := pgx.CollectExactlyOneRow(rows, pgx.RowTo[T])
	if err != nil {
		t.Fatalf("%s: %v", sql, err)
	}
	return v
}

const nameSQL = `SELECT current_database()::text`

func TestOptions(t *testing.T) {
	t.Parallel()
	const schema = "Day-Book"
	pool := postgrestest.New(t, postgrestest.WithMigrate(postgres.MigrateConfig{Schema: schema, Partitions: 7}),
		postgrestest.WithMaxConns(3),
		postgrestest.WithPoolConfig(func(c *pgxpool.Config) { c.ConnConfig.RuntimeParams["application_name"] = "options" }))
	store, err := pgstore.New(t.Context(), pool, pgstore.Config{Schema: schema})
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	if store.Partitions() != 7 || pool.Config().MaxConns != 3 {
		t.Errorf("got %d partitions and %d connections, want 7 and 3", store.Partitions(), pool.Config().MaxConns)
	}
	if got := queryValue[string](t, pool, `SELECT current_setting('application_name')`); got != "options" {
		t.Errorf("application_name is %q, want options", got)
	}
}

func TestEmptyAndURL(t *testing.T) {
	t.Parallel()
	pool := postgrestest.Empty(t)
	if n := queryValue[int](t, pool, `SELECT count(*) FROM pg_namespace WHERE nspname = 'daybook'`); n != 0 {
		t.Error("Empty created the daybook schema")
	}
	other, err := pgxpool.New(t.Context(), postgrestest.URL(pool))
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()
	if a, b := queryValue[string](t, pool, nameSQL), queryValue[string](t, other, nameSQL); a != b {
		t.Errorf("URL connects to database %s, want the pool's database %s", b, a)
	}
}
