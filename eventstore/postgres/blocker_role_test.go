package postgres_test

import (
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/eventstore/postgres/postgrestest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

// Without pg_read_all_stats, the server hides the activity of other roles. The blocker must not be mistaken for a
// prepared transaction, and its age must still increase.
func TestBlockerOfAnotherRoleIsNotReportedAsPrepared(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	owner := postgrestest.New(t)
	pool := livetest.RuntimeRole(t, owner, "")
	store := livetest.Store(t, pool, postgres.Config{})

	tx, err := owner.Begin(ctx)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = tx.Rollback(ctx) }()
	stream := eventstore.NewStreamID("account", "1")
	if _, err := store.WithTx(tx).Append(ctx, eventstore.To(stream, eventstore.NoStream, eventstore.EventData{Type: "account.opened"})); err != nil {
		t.Fatal(err)
	}
	first, held, err := store.Blocker(ctx)
	if err != nil || !held {
		t.Fatalf("no blocker found: %v", err)
	}
	if first.PID == 0 || strings.Contains(first.String(), "prepared transaction") || !strings.Contains(first.State, "pg_read_all_stats") {
		t.Errorf("got blocker %q, want a PID and a hint about pg_read_all_stats", first)
	}
	deadline := time.Now().Add(10 * time.Second)
	for {
		again, held, err := store.Blocker(ctx)
		if err != nil || !held {
			t.Fatalf("the blocker disappeared: %v", err)
		}
		if again.Age > first.Age {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("the blocker's age is stuck at %s", again.Age)
		}
	}
}
