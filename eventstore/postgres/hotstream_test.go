package postgres_test

import (
	"context"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/eventstore/postgres/postgrestest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// While 64 writers wait for a locked stream, an append to another stream is readable immediately. In the control, the
// writers register before they wait, as a single-statement append would, and so hold back the safe head.
func TestWaitingWritersDoNotHoldSafeHead(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const writers = 64
	pool := postgrestest.New(t, postgrestest.WithMaxConns(writers+4))
	store, other := openStore(t, pool, postgres.Config{MaxConns: writers + 4}), openStore(t, pool, postgres.Config{})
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
			_, err := store.WithTx(tx).Append(ctx, eventstore.To(hot, eventstore.AnyVersion, newEvent("x")))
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
