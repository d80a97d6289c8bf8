package postgres_test

import (
	"context"
	"testing"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/eventstore/postgres/postgrestest"
)

// A subscriber that registers while Clean is running still finds the retained messages.
func TestCleanRetainsMessagesForNewSubscriber(t *testing.T) {
	t.Parallel()
	pool := postgrestest.New(t)
	store := openStore(t, pool, postgres.Config{Routes: []eventstore.Route{{Topic: "all"}}})
	for range 10 {
		mustAppend(t, store, eventstore.To(newStream("order"), eventstore.NoStream, newEvent("x")))
	}
	end := safeHead(t, store).Ordinal()
	subscribe(t, pool, "outbox-relay", "", end)
	tx, err := pool.Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = tx.Rollback(context.Background()) }()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if _, err := tx.Exec(ctx, "LOCK TABLE daybook.outbox IN ACCESS EXCLUSIVE MODE"); err != nil {
		t.Fatal(err)
	}
	type cleaning struct {
		report eventstore.CleanReport
		err    error
	}
	done := make(chan cleaning, 1)
	go func() {
		report, err := store.Outbox().Clean(ctx, time.Hour)
		done <- cleaning{report, err}
	}()
	const waiting = "SELECT EXISTS (SELECT FROM pg_locks WHERE NOT granted AND database = (SELECT oid FROM pg_database WHERE datname = current_database()))"
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for blocked := false; !blocked; <-tick.C {
		if err := pool.QueryRow(ctx, waiting).Scan(&blocked); err != nil {
			t.Fatalf("waiting for Clean to block: %v", err)
		}
	}
	subscribe(t, pool, "view", "all", 0)
	if err := tx.Commit(ctx); err != nil {
		t.Fatal(err)
	}
	if c := <-done; c.err != nil || !c.report.Cleaned.IsZero() {
		t.Errorf("cleaned up to %v of %d (error %v), want nothing cleaned before the new subscriber reads", c.report.Cleaned, end, c.err)
	}
}
