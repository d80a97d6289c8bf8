package pgstore_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// commitCutter loses the response to one transaction. The server has then committed, but the client does not know.
type commitCutter struct{ marker atomic.Pointer[[]byte] }

// arm selects the next transaction that sends marker. The store's maintenance and probes can run at any time, and must
// not take the cut.
func (c *commitCutter) arm(marker []byte) { c.marker.Store(&marker) }

func (c *commitCutter) newPool(t *testing.T) *pgxpool.Pool {
	t.Helper()
	return pgtest.New(t, pgtest.WithPoolConfig(func(cfg *pgxpool.Config) {
		cfg.ConnConfig.AfterNetConnect = func(_ context.Context, _ *pgconn.Config, conn net.Conn) (net.Conn, error) { // above TLS
			return &commitCutConn{Conn: conn, cutter: c}, nil
		}
	}))
}

// commitCutConn closes the connection instead of delivering the first idle ReadyForQuery message after the marker.
type commitCutConn struct {
	net.Conn
	cutter *commitCutter
	marked atomic.Bool
}

func (c *commitCutConn) Write(p []byte) (int, error) {
	if marker := c.cutter.marker.Load(); marker != nil && bytes.Contains(p, *marker) && c.cutter.marker.CompareAndSwap(marker, nil) {
		c.marked.Store(true)
	}
	return c.Conn.Write(p)
}

func (c *commitCutConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if err == nil && c.marked.Load() && bytes.HasSuffix(p[:n], []byte("Z\x00\x00\x00\x05I")) {
		return 0, errors.Join(io.ErrUnexpectedEOF, c.Conn.Close())
	}
	return n, err
}

func TestUnconfirmedAppendCanBeResent(t *testing.T) {
	t.Parallel()
	var cutter commitCutter
	pool := cutter.newPool(t)
	for name, writes := range map[string]func() []eventstore.Write{
		"one stream": func() []eventstore.Write {
			return []eventstore.Write{eventstore.To(newStream("s"), eventstore.NoStream, eventWithID("1"), eventWithID("2"))}
		},
		"several": func() []eventstore.Write {
			return []eventstore.Write{eventstore.To(newStream("s"), eventstore.NoStream, eventWithID("1")), eventstore.To(newStream("s"), eventstore.NoStream, eventWithID("2"))}
		},
	} {
		store := openStore(t, pool, pgstore.Config{MaxConns: 1})
		mustAppend(t, store, writes()...) // Prepares the statements.
		again := writes()
		before := len(logEvents(t, store, eventstore.Position{}))
		cutter.arm([]byte(again[0].Stream.ID))
		_, err := store.Append(t.Context(), again...)
		if !errors.Is(err, eventstore.ErrUnconfirmed) || eventstore.IsRetryable(err) {
			t.Fatalf("%s: got %v, want ErrUnconfirmed", name, err)
		}
		result := mustAppend(t, store, again...)
		if !result.Repeated {
			t.Errorf("%s: the duplicate was not recognised: %+v", name, result)
		}
		if got := len(logEvents(t, store, eventstore.Position{})); got != before+2 {
			t.Errorf("%s: %d events, want %d", name, got, before+2)
		}
	}
}

// The backend dies at the commit, after everything has been written.
func TestBackendKilledAtCommit(t *testing.T) {
	t.Parallel()
	for _, hooks := range []bool{false, true} {
		t.Run(map[bool]string{false: "pipeline", true: "with hooks"}[hooks], func(t *testing.T) {
			t.Parallel()
			pool := pgtest.New(t)
			mustExec(t, pool, `CREATE FUNCTION die() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM pg_terminate_backend(pg_backend_pid()); PERFORM pg_sleep(60); RETURN NULL; END $$`)
			mustExec(t, pool, `CREATE CONSTRAINT TRIGGER die AFTER INSERT ON daybook.events_1 DEFERRABLE INITIALLY DEFERRED FOR EACH ROW WHEN (NEW.type = 'deadly') EXECUTE FUNCTION die()`)
			cfg := pgstore.Config{}
			if hooks {
				cfg.Inline = livetest.InlineFunc(func(context.Context, pgx.Tx, []eventstore.RecordedEvent) error { return nil })
			}
			store := openStore(t, pool, cfg)
			deadly := eventWithID("1")
			deadly.Type = "deadly"
			w := eventstore.To(newStream("s"), eventstore.NoStream, eventWithID("0"), deadly)
			if _, err := store.Append(t.Context(), w); !errors.Is(err, eventstore.ErrUnconfirmed) {
				t.Fatalf("got %v, want ErrUnconfirmed", err)
			}
			mustExec(t, pool, `DROP TRIGGER die ON daybook.events_1`)
			if result := mustAppend(t, store, w); result.Repeated {
				t.Error("got Repeated for events that were not stored")
			}
			if result := mustAppend(t, store, w); !result.Repeated {
				t.Error("got no Repeated for events that were stored")
			}
			// The killed backend releases its registration shortly after it closes the connection.
			await(t, "the two events to be readable", func() bool { return len(logEvents(t, store, eventstore.Position{})) == 2 })
		})
	}
}

// A backend that dies inside a hook has certainly not committed.
func TestBackendKilledInsideAHook(t *testing.T) {
	t.Parallel()
	var deadly atomic.Bool
	store, _ := freshStore(t, pgstore.Config{Inline: livetest.InlineFunc(func(ctx context.Context, tx pgx.Tx, _ []eventstore.RecordedEvent) error {
		if !deadly.Load() {
			return nil
		}
		_, err := tx.Exec(ctx, `SELECT pg_terminate_backend(pg_backend_pid())`)
		return err
	})})
	id := newStream("s")
	deadly.Store(true)
	if _, err := store.Append(t.Context(), eventstore.To(id, eventstore.NoStream, newEvent("1"))); err == nil || errors.Is(err, eventstore.ErrUnconfirmed) {
		t.Errorf("got %v, want an error other than ErrUnconfirmed", err)
	}
	deadly.Store(false)
	mustAppend(t, store, eventstore.To(id, eventstore.NoStream, newEvent("1")))
}

// Appends that are cancelled at any point leak no connection, lock or goroutine. The test counts goroutines, so it
// cannot run in parallel.
func TestCancelledAppendsLeakNothing(t *testing.T) { //nolint:paralleltest
	pool := pgtest.New(t)
	plain := openStore(t, pool, pgstore.Config{MaxConns: 4})
	hooked := openStore(t, pool, pgstore.Config{MaxConns: 4, Inline: livetest.InlineFunc(func(ctx context.Context, tx pgx.Tx, _ []eventstore.RecordedEvent) error {
		_, err := tx.Exec(ctx, `SELECT 1`)
		return err
	})})
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	r := rand.New(rand.NewPCG(seed, 0))
	usual := time.Hour
	for range 10 {
		start := time.Now()
		mustAppend(t, plain, eventstore.To(newStream("warm"), eventstore.NoStream, manyEvents(3)...))
		usual = min(usual, time.Since(start))
		mustAppend(t, hooked, eventstore.To(newStream("warm"), eventstore.NoStream, manyEvents(3)...))
	}
	goroutinesEnd := livetest.Goroutines(t)
	// Half of the timeouts are shorter than the fastest append.
	cancelled, unconfirmed := 0, 0
	var ids []eventstore.StreamID
	n := max(testscale.N(200), 100)
	for i := range n {
		store := plain
		if i%2 == 0 {
			store = hooked
		}
		ctx, cancel := context.WithTimeout(context.Background(), time.Duration(r.Int64N(int64(usual)*2)))
		id := newStream("s")
		_, err := store.Append(ctx, eventstore.To(id, eventstore.NoStream, manyEvents(3)...))
		cancel()
		switch {
		case err == nil:
		case errors.Is(err, eventstore.ErrUnconfirmed):
			unconfirmed++
		case !errors.Is(err, context.DeadlineExceeded):
			t.Errorf("append %d: %v", i, err)
		default:
			cancelled++
		}
		ids = append(ids, id)
		stored := len(streamEvents(t, plain, id))
		if stored != 0 && stored != 3 || err == nil && stored != 3 {
			t.Errorf("append %d ended with %v and stored %d events of 3", i, err, stored)
		}
	}
	t.Logf("%d of %d cancelled before their commit, %d unconfirmed", cancelled, n, unconfirmed)
	if cancelled+unconfirmed == 0 {
		t.Error("no append was cancelled, so the test proves nothing")
	}
	for name, store := range map[string]*pgstore.Store{"plain": plain, "hooked": hooked} {
		await(t, name+": all connections to be released", func() bool { return store.Pool().Stat().AcquiredConns() == 0 })
		for _, err := range concurrently(4, func(int) error {
			_, err := store.Append(context.Background(), eventstore.To(newStream("after"), eventstore.NoStream, newEvent("1")))
			return err
		}) {
			if err != nil {
				t.Errorf("%s: append afterwards: %v", name, err)
			}
		}
	}
	await(t, "all locks to be released", func() bool {
		return queryValue[int](t, pool, `SELECT count(*) FROM pg_locks l JOIN pg_database d ON d.oid = l.database AND d.datname = current_database() WHERE locktype = 'advisory'`) == 0
	})
	whole := 0
	for _, id := range ids {
		whole += len(streamEvents(t, plain, id))
	}
	if whole%3 != 0 {
		t.Errorf("got %d events, want a multiple of 3", whole)
	}
	// Idle connections have no goroutines, so none may remain.
	goroutinesEnd()
}
