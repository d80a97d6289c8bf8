package pgstore_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

// countdownCutConn closes the connection instead of delivering the nth idle ReadyForQuery message after left is set to
// n.
type countdownCutConn struct {
	net.Conn
	left *atomic.Int64
}

func (c *countdownCutConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if err == nil && bytes.HasSuffix(p[:n], []byte("Z\x00\x00\x00\x05I")) && c.left.Load() > 0 && c.left.Add(-1) == 0 {
		return 0, errors.Join(io.ErrUnexpectedEOF, c.Conn.Close())
	}
	return n, err
}

func countdownCutPool(t *testing.T) (pool *pgxpool.Pool, left *atomic.Int64) {
	t.Helper()
	left = new(atomic.Int64)
	return pgtest.New(t, pgtest.WithPoolConfig(func(c *pgxpool.Config) {
		c.ConnConfig.AfterNetConnect = func(_ context.Context, _ *pgconn.Config, conn net.Conn) (net.Conn, error) { // above TLS
			return &countdownCutConn{Conn: conn, left: left}, nil
		}
	})), left
}

// An append is resent, and the connection fails while the store checks whether the conflicting events are its own. The
// result must not be ErrConflict, which guarantees that nothing was stored.
func TestFailedDuplicateCheckIsNotAConflict(t *testing.T) {
	t.Parallel()
	pool, left := countdownCutPool(t)
	store := openStore(t, pool, pgstore.Config{MaxConns: 1})
	failed := 0
	for n := range int64(8) { // The number of round trips is an implementation detail, so cut at each one.
		w := eventstore.To(newStream("s"), eventstore.NoStream, eventWithID("1"))
		mustAppend(t, store, w)
		left.Store(n + 1)
		result, err := store.Append(t.Context(), w)
		left.Store(0)
		switch {
		case errors.Is(err, eventstore.ErrConflict) || errors.Is(err, eventstore.ErrStreamClosed):
			t.Errorf("cut at response %d: got %v, although the events are stored", n+1, err)
		case err != nil:
			failed++
		case !result.Repeated:
			t.Errorf("cut at response %d: the duplicate was not recognised", n+1)
		}
	}
	if failed < 2 {
		t.Errorf("only %d appends failed, too few for a meaningful test", failed)
	}
}

// The stream is closed between an append and its retry.
func TestDuplicateAppendToClosedStreamSucceeds(t *testing.T) {
	t.Parallel()
	store, pool := freshStore(t, pgstore.Config{})
	w := eventstore.To(newStream("s"), eventstore.NoStream, eventWithID("1"), eventWithID("2"))
	first := mustAppend(t, store, w)
	mustExec(t, pool, `UPDATE daybook.streams SET closed = true WHERE stream_id = $1`, w.Stream.String())
	if again := mustAppend(t, store, w); !again.Repeated || again.Token.String() != first.Token.String() {
		t.Errorf("got %+v, want a duplicate of %+v", again, first)
	}
	for _, other := range []eventstore.Write{
		eventstore.To(w.Stream, eventstore.Exactly(2), eventWithID("3")), eventstore.To(w.Stream, eventstore.NoStream, eventWithID("4"), eventWithID("5")),
	} {
		if _, err := store.Append(t.Context(), other); !errors.Is(err, eventstore.ErrStreamClosed) {
			t.Errorf("got %v, want ErrStreamClosed", err)
		}
	}
}

func TestRetryLeavesTheCallersTransactionUsable(t *testing.T) {
	t.Parallel()
	store, pool := freshStore(t, pgstore.Config{Routes: []eventstore.Route{{Topic: "t"}}})
	w := eventstore.To(newStream("s"), eventstore.AnyVersion, eventWithID("first"))
	mustAppend(t, store, w)
	tx := beginTx(t, pool)
	if !mustAppend(t, livetest.InTx(store, tx), w).Repeated {
		t.Error("the retry was not recognised")
	}
	mustAppend(t, livetest.InTx(store, tx), eventstore.To(w.Stream, eventstore.Exactly(1), newEvent("second")))
	mustCommit(t, tx)
	if got := dataOf(streamEvents(t, store, w.Stream)); !slices.Equal(got, []string{"first", "second"}) {
		t.Errorf("got events %q, want first, second", got)
	}
	if n := queryValue[int](t, pool, `SELECT count(*) FROM daybook.outbox`); n != 2 {
		t.Errorf("%d outbox rows, want 2", n)
	}
}
