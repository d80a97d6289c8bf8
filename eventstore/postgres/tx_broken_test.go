package postgres_test

import (
	"errors"
	"testing"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/eventstore/postgres/postgrestest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

// After a lock timeout, later calls in the same transaction also return ErrBusy instead of "current transaction is
// aborted". The caller then knows that a retry can succeed.
func TestAbortedTxReturnsItsFirstError(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	pool := postgrestest.New(t)
	store := livetest.Store(t, pool, postgres.Config{})
	stream := eventstore.NewStreamID("account", "1")
	event := eventstore.EventData{Type: "account.opened"}
	if _, err := store.Append(ctx, eventstore.To(stream, eventstore.NoStream, event)); err != nil {
		t.Fatal(err)
	}
	holder, err := pool.Begin(ctx)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = holder.Rollback(ctx) }()
	if _, err := store.WithTx(holder).Append(ctx, eventstore.To(stream, eventstore.Exactly(1), event)); err != nil {
		t.Fatal(err)
	}

	tx, err := pool.Begin(ctx)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = tx.Rollback(ctx) }()
	livetest.Exec(t, tx, "SET LOCAL lock_timeout = '10ms'")
	livetest.Exec(t, tx, "SAVEPOINT before")
	in := store.WithTx(tx)
	for range 2 {
		if _, err := in.Append(ctx, eventstore.To(stream, eventstore.Exactly(1), event)); !errors.Is(err, eventstore.ErrBusy) {
			t.Fatalf("append behind a lock: %v, want ErrBusy", err)
		}
	}
	for _, err := range in.ReadStream(ctx, stream, eventstore.Range{}) {
		if !errors.Is(err, eventstore.ErrBusy) {
			t.Fatalf("read in the aborted transaction: got %v, want ErrBusy", err)
		}
	}

	livetest.Exec(t, tx, "ROLLBACK TO SAVEPOINT before")
	if err := holder.Rollback(ctx); err != nil {
		t.Fatal(err)
	}
	if _, err := in.Append(ctx, eventstore.To(stream, eventstore.Exactly(1), event)); err != nil {
		t.Errorf("append after the savepoint was rolled back: %v", err)
	}
}
