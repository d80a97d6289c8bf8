package postgres_test

import (
	"context"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/eventstore/postgres/postgrestest"
)

// An open transaction that has not written to the log does not hold back the safe head.
func TestUnrelatedTransactionDoesNotBlockReaders(t *testing.T) {
	t.Parallel()
	store, pool := freshStore(t, postgres.Config{})
	mustExec(t, pool, `CREATE TABLE unrelated (i int)`)
	idle := beginTx(t, pool)
	mustExec(t, idle, `INSERT INTO unrelated VALUES (1)`)
	for i := range 10 {
		mustAppend(t, store, eventstore.To(newStream("s"), eventstore.NoStream, newEvent("x")))
		if i == 5 {
			if err := beginAppend(t, store, pool, "gone").Rollback(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
	}
	if got := len(logEvents(t, store, eventstore.Position{})); got != 10 {
		t.Errorf("%d events, want 10", got)
	}
	if b, held, err := store.Blocker(t.Context()); held || err != nil {
		t.Errorf("got blocker %v, %v, want none", b, err)
	}
}

// Blocker identifies the transaction that holds back the safe head, so that an operator can terminate it.
func TestBlockerReportsOpenTransaction(t *testing.T) {
	t.Parallel()
	pool := postgrestest.New(t, postgrestest.WithPoolConfig(func(c *pgxpool.Config) {
		c.ConnConfig.RuntimeParams["application_name"] = "nightly job"
	}))
	store := openStore(t, pool, postgres.Config{})
	last := mustAppend(t, store, eventstore.To(newStream("s"), eventstore.NoStream, newEvent("x")))
	tx := beginAppend(t, store, pool, "slow")
	beginAppend(t, store, pool, "younger")
	mustAppend(t, store, eventstore.To(newStream("s"), eventstore.NoStream, newEvent("y")))
	_ = safeHead(t, store)
	b, held, err := store.Blocker(t.Context())
	if err != nil || !held {
		t.Fatalf("no blocker: %v", err)
	}
	pid := queryValue[int](t, tx, `SELECT pg_backend_pid()`)
	if b.PID != pid || b.Application != "nightly job" || b.State != "idle in transaction" || b.Age <= 0 || b.Above != last.Token.Marks()[0].Position {
		t.Errorf("blocker %+v, want process %d above %s", b, pid, last.Token.Marks()[0].Position)
	}
	for _, want := range []string{"nightly job", "pg_terminate_backend"} {
		if !strings.Contains(b.String(), want) {
			t.Errorf("%q does not contain %q", b, want)
		}
	}
	// Health reports the blocker only after a time limit.
	if h := store.Health(t.Context()); !h.Ready {
		t.Errorf("briefly held safe head: got health %+v, want ready", h)
	}
	h := store.HealthWithin(t.Context(), b.Age/2)
	if h.State != "head held" || h.Ready || !strings.Contains(h.Reason, "nightly job") || h.Since.IsZero() {
		t.Errorf("got health %+v, want state \"head held\" with the blocker's name", h)
	}
	mustExec(t, pool, `SELECT pg_terminate_backend($1)`, pid)
}

func TestBlockerReportsPreparedTransaction(t *testing.T) {
	t.Parallel()
	store, pool := freshStore(t, postgres.Config{})
	tx := beginAppend(t, store, pool, "prepared")
	gid := "transfer-" + newStream("x").ID
	mustExec(t, tx, `PREPARE TRANSACTION '`+gid+`'`, pgx.QueryExecModeSimpleProtocol)
	mustAppend(t, store, eventstore.To(newStream("s"), eventstore.NoStream, newEvent("behind")))
	if got := len(logEvents(t, store, eventstore.Position{})); got != 0 {
		t.Errorf("read %d events past a prepared transaction", got)
	}
	var b postgres.Blocker
	await(t, "the age of the prepared transaction", func() bool {
		var held bool
		var err error
		if b, held, err = store.Blocker(context.Background()); err != nil || !held {
			t.Fatalf("no blocker: %v", err)
		}
		return b.Age > 0
	})
	if b.PID != 0 || !strings.Contains(b.String(), gid) || !strings.Contains(b.String(), "ROLLBACK PREPARED") {
		t.Errorf("got blocker %+v (%s), want the transaction ID and ROLLBACK PREPARED", b, b)
	}
	mustExec(t, pool, `COMMIT PREPARED '`+gid+`'`)
	if got := dataOf(logEvents(t, store, eventstore.Position{})); len(got) != 2 || got[0] != "prepared" {
		t.Errorf("got events %q, want 2 with the prepared one first", got)
	}
}
