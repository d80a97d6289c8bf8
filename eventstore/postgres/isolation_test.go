package postgres_test

import (
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/eventstore/postgres/postgrestest"
)

// Under REPEATABLE READ, a page would be read with an older snapshot and miss events that committed since. The store
// must therefore not inherit the default isolation level of the role or database.
func TestStoreIgnoresDefaultIsolation(t *testing.T) {
	t.Parallel()
	pool := postgrestest.New(t, postgrestest.WithPoolConfig(func(c *pgxpool.Config) {
		c.ConnConfig.RuntimeParams["default_transaction_isolation"] = "repeatable read"
	}))
	store := openStore(t, pool, postgres.Config{})
	id := newStream("s")
	mustAppend(t, store, eventstore.To(id, eventstore.NoStream, newEvent("1")))

	writer, err := pool.BeginTx(t.Context(), pgx.TxOptions{IsoLevel: pgx.ReadCommitted})
	if err != nil {
		t.Fatal(err)
	}
	mustAppend(t, store.WithTx(writer), eventstore.To(id, eventstore.Exactly(1), newEvent("2")))
	reader, err := store.Pool().Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	_ = queryValue[int](t, reader, `SELECT 1`)
	mustCommit(t, writer)
	safe, events, err := store.HeadSteps(t.Context(), reader, 0, nil)
	if err != nil {
		t.Fatal(err)
	}
	if safe != int64(len(events)) || len(events) != 2 {
		t.Errorf("got safe head %d and %d events, want 2 and 2", safe, len(events))
	}
	if err := reader.Rollback(t.Context()); err != nil {
		t.Error(err)
	}
	if got := queryValue[string](t, pool, `SHOW transaction_isolation`); got != "repeatable read" {
		t.Errorf("the caller's pool has isolation %s, want repeatable read", got)
	}
}
