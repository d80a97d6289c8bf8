package pgstore_test

import (
	"context"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// An open transaction that has not written to the log does not hold back the safe head.
func TestUnrelatedTransactionDoesNotBlockReaders(t *testing.T) {
	t.Parallel()
	store, pool := freshStore(t, pgstore.Config{})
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
	pool := pgtest.New(t, pgtest.WithPoolConfig(func(c *pgxpool.Config) {
		c.ConnConfig.RuntimeParams["application_name"] = "nightly job"
	}))
	store := openStore(t, pool, pgstore.Config{})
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
	store, pool := freshStore(t, pgstore.Config{})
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

// Without pg_read_all_stats, the server hides the activity of other roles. The blocker must not be mistaken for a
// prepared transaction, and its age must still increase.
func TestBlockerOfAnotherRoleIsNotReportedAsPrepared(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	owner := pgtest.New(t)
	pool := livetest.RuntimeRole(t, owner, "")
	store := livetest.Store(t, pool, pgstore.Config{})

	tx, err := owner.Begin(ctx)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = tx.Rollback(ctx) }()
	stream := eventstore.NewStreamID("account", "1")
	if _, err := livetest.InTx(store, tx).Append(ctx, eventstore.To(stream, eventstore.NoStream, eventstore.EventData{Type: "account.opened"})); err != nil {
		t.Fatal(err)
	}
	first, held, err := store.Blocker(ctx)
	if err != nil || !held {
		t.Fatalf("no blocker found: %v", err)
	}
	if first.PID == 0 || strings.Contains(first.String(), "prepared transaction") || !strings.Contains(first.State, "pg_read_all_stats") {
		t.Errorf("got blocker %q, want a PID and a hint about pg_read_all_stats", first)
	}
	await(t, "the blocker's age to increase", func() bool {
		again, held, err := store.Blocker(ctx)
		if err != nil || !held {
			t.Fatalf("the blocker disappeared: %v", err)
		}
		return again.Age > first.Age
	})
}

// While 64 writers wait for a locked stream, an append to another stream is readable immediately. In the control, the
// writers register before they wait, as a single-statement append would, and so hold back the safe head.
func TestWaitingWritersDoNotHoldSafeHead(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const writers = 64
	pool := pgtest.New(t, pgtest.WithMaxConns(writers+4))
	store, other := openStore(t, pool, pgstore.Config{MaxConns: 2*writers + 2}), openStore(t, pool, pgstore.Config{})
	hot, quiet := newStream("hot"), newStream("quiet")
	mustAppend(t, store, eventstore.To(hot, eventstore.NoStream, newEvent("0")))

	// readable reports whether a new event of the quiet stream is readable while all writers wait.
	readable := func(write func(context.Context) error) bool {
		var waiting sync.WaitGroup
		defer waiting.Wait()
		lock, err := pool.Begin(t.Context())
		livetest.Check(t, err)
		defer lock.Rollback(context.Background())
		mustExec(t, lock, `SELECT FROM daybook.streams WHERE stream_id = $1 FOR UPDATE`, hot.String())
		for range writers {
			waiting.Go(func() {
				if err := write(context.Background()); err != nil {
					t.Error(err)
				}
			})
		}
		awaitBlocked(t, pool, writers)
		result := mustAppend(t, other, eventstore.To(quiet, eventstore.AnyVersion, newEvent("q")))
		return !safeHead(t, other).Before(result.Token.Marks()[0].Position)
	}
	appendHot := func(ctx context.Context) error {
		_, err := store.Append(ctx, eventstore.To(hot, eventstore.AnyVersion, newEvent("x")))
		return err
	}
	registerFirst := func(ctx context.Context) error {
		return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
			// Draws a position, so the transaction is registered while it waits for the stream.
			if _, err := tx.Exec(ctx, `INSERT INTO daybook.outbox (last_position, partition, topic, key, type, data)
				SELECT p, 0, 't', 'k', 'c', '' FROM nextval('daybook.log_position') p WHERE false`); err != nil {
				return err
			}
			_, err := livetest.InTx(store, tx).Append(ctx, eventstore.To(hot, eventstore.AnyVersion, newEvent("x")))
			return err
		})
	}
	if !readable(appendHot) {
		t.Error("writers that wait for a stream hold the safe head")
	}
	if readable(registerFirst) {
		t.Error("control: writers that register first do not hold the safe head, so the test proves nothing")
	}
}
