package pgstore_test

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"log/slog"
	"net"
	"strings"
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

// New detects a transaction pooler when Config.TransactionPooler is not set.
func TestNewRejectsUndeclaredPooler(t *testing.T) {
	t.Parallel()
	for name, mode := range map[string]pgx.QueryExecMode{"cache statement": pgx.QueryExecModeCacheStatement, "exec": pgx.QueryExecModeExec} {
		pool := poolBehindPooler(t, pgtest.New(t), 2, func(c *pgxpool.Config) { c.ConnConfig.DefaultQueryExecMode = mode })
		_, err := pgstore.New(t.Context(), pool, pgstore.Config{Logger: slog.New(slog.DiscardHandler)})
		if !errors.Is(err, postgres.ErrPooler) {
			t.Errorf("%s: got %v, want ErrPooler", name, err)
		}
	}
}

// QueryExecModeCacheDescribe, like QueryExecModeExec, uses no named statements.
func TestCacheDescribeBehindATransactionPooler(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := poolBehindPooler(t, pgtest.New(t), 2, func(c *pgxpool.Config) {
		c.ConnConfig.DefaultQueryExecMode = pgx.QueryExecModeCacheDescribe
	})
	store := openStore(t, pool, pgstore.Config{TransactionPooler: true})
	a, b := newStream("a"), newStream("b")
	for i := range 20 {
		v := eventstore.Exactly(eventstore.Version(2 * i))
		mustAppend(t, store, eventstore.To(a, v, newEvent("1"), newEvent("2")))
		mustAppend(t, store, eventstore.To(b, eventstore.AnyVersion, newEvent("1")), eventstore.Check(a, eventstore.StreamExists))
		if got := len(logEvents(t, store, eventstore.Position{})); got != 3*(i+1) {
			t.Fatalf("got %d events after round %d, want 3 per round", got, i)
		}
	}
	if got := len(streamEvents(t, store, a)); got != 40 {
		t.Errorf("got %d events, want 40", got)
	}
	if _, err := store.Append(t.Context(), eventstore.To(a, eventstore.NoStream, newEvent("x"))); !errors.Is(err, eventstore.ErrConflict) {
		t.Errorf("got %v, want a conflict", err)
	}
}

// The store leaves no settings on a backend that other clients use next.
func TestSettingsBehindATransactionPooler(t *testing.T) {
	t.Parallel()
	direct := pgtest.New(t)
	pool := poolBehindPooler(t, direct, 1, func(c *pgxpool.Config) { c.ConnConfig.DefaultQueryExecMode = pgx.QueryExecModeExec })
	var inside string
	store := openStore(t, pool, pgstore.Config{TransactionPooler: true, Inline: livetest.InlineFunc(func(ctx context.Context, tx pgx.Tx, _ []eventstore.RecordedEvent) error {
		return tx.QueryRow(ctx, `SELECT current_setting('enable_seqscan')`).Scan(&inside)
	})})
	const sql = `SELECT current_setting('enable_seqscan') || ' ' || current_setting('synchronous_commit') || ' ' || current_setting('default_transaction_isolation')`
	before := queryValue[string](t, pool, sql)
	mustAppend(t, store, eventstore.To(newStream("s"), eventstore.NoStream, newEvent("1")))
	if inside != "on" {
		t.Errorf("got enable_seqscan = %s inside the hook, want on", inside)
	}
	if got := len(logEvents(t, store, eventstore.Position{})); got != 1 {
		t.Errorf("got %d events, want 1", got)
	}
	tx := beginTx(t, pool)
	mustAppend(t, livetest.InTx(store, tx), eventstore.To(newStream("s"), eventstore.NoStream, newEvent("1")))
	mustCommit(t, tx)
	if after := queryValue[string](t, pool, sql); after != before {
		t.Errorf("the backend's settings changed from %s to %s", before, after)
	}
	// A writer's registration ends with its transaction, although the backend stays open.
	if n := queryValue[int](t, direct, `SELECT count(*) FROM pg_locks l JOIN pg_database d ON d.oid = l.database AND d.datname = current_database()
		WHERE locktype = 'advisory' AND objsubid = 2`); n != 0 {
		t.Errorf("got %d remaining registrations, want 0", n)
	}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- store.Run(ctx) }()
	mustAppend(t, store, eventstore.To(newStream("s"), eventstore.NoStream, newEvent("1")))
	cancel()
	if err := <-ended; err != nil {
		t.Errorf("Run: %v", err)
	}
	if n := queryValue[int](t, direct, `SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND query LIKE 'LISTEN%'`); n != 0 {
		t.Error("the store ran LISTEN through the pooler")
	}
}

// pidRewritingConn changes the process ID that the server announces, as a session pooler does.
type pidRewritingConn struct {
	net.Conn
	message []byte
	changed bool
}

func (c *pidRewritingConn) Read(p []byte) (int, error) {
	if len(c.message) == 0 {
		if c.changed {
			return c.Conn.Read(p)
		}
		header := make([]byte, 5)
		if _, err := io.ReadFull(c.Conn, header); err != nil {
			return 0, err
		}
		body := make([]byte, binary.BigEndian.Uint32(header[1:])-4)
		if _, err := io.ReadFull(c.Conn, body); err != nil {
			return 0, err
		}
		if c.changed = header[0] == 'K'; c.changed {
			body[0] ^= 0x40
		}
		c.message = append(header, body...)
	}
	n := copy(p, c.message)
	c.message = c.message[n:]
	return n, nil
}

func TestSessionPoolerListensLikeADirectConnection(t *testing.T) {
	t.Parallel()
	direct := pgtest.New(t)
	cfg := direct.Config()
	dial := cfg.ConnConfig.DialFunc
	cfg.ConnConfig.TLSConfig, cfg.ConnConfig.Fallbacks = nil, nil
	cfg.ConnConfig.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := dial(ctx, network, address)
		return &pidRewritingConn{Conn: conn}, err
	}
	pool := livetest.Connect(t, cfg)
	if _, err := pgstore.New(t.Context(), pool, pgstore.Config{}); !errors.Is(err, postgres.ErrPooler) {
		t.Errorf("without the setting: got %v, want ErrPooler", err)
	}
	_, err := pgstore.New(t.Context(), pool, pgstore.Config{SessionPooler: true, TransactionPooler: true})
	if err == nil || !strings.Contains(err.Error(), "SessionPooler") {
		t.Errorf("with both settings: got %v, want an error that names SessionPooler", err)
	}
	livetest.Start(t, openStore(t, pool, pgstore.Config{SessionPooler: true}).Run)
	livetest.Until(t, direct, "the store listens", "SELECT EXISTS (SELECT FROM pg_stat_activity WHERE datname = current_database() AND query LIKE 'LISTEN%')")
}
