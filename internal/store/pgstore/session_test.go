package pgstore_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

const sessionSettingsSQL = `SELECT concat_ws(', ', current_setting('enable_seqscan'), current_setting('transaction_isolation'))`

// alterDatabase changes a default of new sessions.
func alterDatabase(t *testing.T, pool *pgxpool.Pool, change string) {
	t.Helper()
	mustExec(t, pool, "BEGIN READ WRITE; ALTER DATABASE "+pgx.Identifier{pool.Config().ConnConfig.Database}.Sanitize()+" "+change+"; COMMIT")
}

func TestListenerWithOnNotification(t *testing.T) {
	t.Parallel()
	var own, leaked atomic.Int32
	pool := pgtest.New(t, pgtest.WithPoolConfig(func(c *pgxpool.Config) {
		c.AfterConnect = func(ctx context.Context, conn *pgx.Conn) error {
			_, err := conn.Exec(ctx, "LISTEN application")
			return err
		}
		c.ConnConfig.OnNotification = func(_ *pgconn.PgConn, n *pgconn.Notification) {
			if n.Channel == "application" {
				own.Add(1)
			} else {
				leaked.Add(1)
			}
		}
	}))
	reader, writer := openStore(t, pool, pgstore.Config{}), openStore(t, pool, pgstore.Config{})
	runStore(t, reader)
	runStore(t, writer)
	await(t, "the first wake-up, at LISTEN", func() bool { return reader.WakeUps() == 1 })
	mustAppend(t, writer, eventstore.To(newStream("s"), eventstore.NoStream, newEvent("1")))
	await(t, "the notification of the append", func() bool { return reader.WakeUps() > 1 })
	mustExec(t, pool, "NOTIFY application")
	await(t, "the application's notification", func() bool { return own.Load() > 1 })
	if leaked.Load() != 0 {
		t.Error("the application's handler received the store's notifications")
	}
}

func TestEveryConnectionRunsThePoolHooks(t *testing.T) {
	t.Parallel()
	var opened, closed atomic.Int32
	cfg := pgtest.New(t).Config()
	user, password := cfg.ConnConfig.User, cfg.ConnConfig.Password
	cfg.ConnConfig.User, cfg.ConnConfig.Password = "unset", ""
	cfg.BeforeConnect = func(_ context.Context, c *pgx.ConnConfig) error {
		c.User, c.Password = user, password
		return nil
	}
	cfg.AfterConnect = func(context.Context, *pgx.Conn) error { opened.Add(1); return nil }
	cfg.BeforeClose = func(*pgx.Conn) { closed.Add(1) }
	if pooler, err := postgres.AdaptToPooler(t.Context(), cfg); pooler || err != nil {
		t.Fatalf("AdaptToPooler = %t, %v on a direct connection", pooler, err)
	}
	pool := livetest.Connect(t, cfg)
	store := openStore(t, pool, pgstore.Config{MaxConns: 1})
	stop := runStore(t, store)
	awaitListening(t, store)
	stop()
	store.Close()
	if opened.Load() < 3 || closed.Load() < 3 {
		t.Errorf("AfterConnect ran %d times and BeforeClose %d, want each for probe, pool and listener", opened.Load(), closed.Load())
	}
}

func TestSettingsSurviveAHookThatResetsTheSession(t *testing.T) {
	t.Parallel()
	reset := func(ctx context.Context, conn *pgx.Conn) (bool, error) {
		_, err := conn.Exec(ctx, "RESET ALL")
		return err == nil, err
	}
	for name, hook := range map[string]func(*pgxpool.Config){
		"PrepareConn": func(c *pgxpool.Config) { c.PrepareConn = reset },
		"AfterRelease beside an idle PrepareConn": func(c *pgxpool.Config) {
			idleHook(c)
			c.AfterRelease = func(conn *pgx.Conn) bool { ok, _ := reset(context.Background(), conn); return ok }
		},
		"AfterRelease": func(c *pgxpool.Config) {
			c.AfterRelease = func(conn *pgx.Conn) bool { ok, _ := reset(context.Background(), conn); return ok }
		},
	} {
		pool := pgtest.New(t, pgtest.WithPoolConfig(hook))
		alterDatabase(t, pool, "SET default_transaction_isolation = serializable")
		store := openStore(t, pool, pgstore.Config{MaxConns: 1})
		if got := queryValue[string](t, store.Pool(), sessionSettingsSQL); got != "off, read committed" {
			t.Errorf("%s: the store's connection has settings %s, want off, read committed", name, got)
		}
	}
}

func TestAppendsRecoverFromReadOnlyConnections(t *testing.T) {
	t.Parallel()
	store, pool := freshStore(t, pgstore.Config{})
	mustAppend(t, store, eventstore.To(newStream("s"), eventstore.NoStream, newEvent("1")))
	alterDatabase(t, pool, "SET default_transaction_read_only = on")
	store.Pool().Reset()
	if got := len(logEvents(t, store, eventstore.Position{})); got != 1 {
		t.Errorf("read %d events on a read-only connection, want 1", got)
	}
	if h := store.Health(t.Context()); h.Ready || h.State != "read-only" {
		t.Errorf("read-only connection: got health %+v, want state \"read-only\"", h)
	}
	write := eventstore.To(newStream("s"), eventstore.NoStream, newEvent("2"))
	_, err := store.Append(t.Context(), write)
	if pgErr, ok := errors.AsType[*pgconn.PgError](err); !ok || pgErr.Code != "25006" || errors.Is(err, eventstore.ErrUnconfirmed) {
		t.Fatalf("got %v, want a definite 25006", err)
	}
	alterDatabase(t, pool, "RESET default_transaction_read_only")
	mustAppend(t, store, write)
	if h := store.Health(t.Context()); !h.Ready {
		t.Errorf("after recovery: got health %+v, want ready", h)
	}
}

func TestRefusedPoolerKeepsItsSettings(t *testing.T) {
	t.Parallel()
	direct := pgtest.New(t)
	alterDatabase(t, direct, "SET default_transaction_isolation = serializable")
	pool := poolBehindPooler(t, direct, 1, nil)
	if _, err := pgstore.New(t.Context(), pool, pgstore.Config{}); !errors.Is(err, postgres.ErrPooler) {
		t.Fatalf("got %v, want ErrPooler", err)
	}
	if got := queryValue[string](t, pool, sessionSettingsSQL); got != "on, serializable" {
		t.Errorf("the next client has settings %s, want on, serializable", got)
	}
}

func TestReadCommittedBehindAPoolerWithAnotherDefault(t *testing.T) {
	t.Parallel()
	direct := pgtest.New(t)
	mustExec(t, direct, `ALTER TABLE daybook.streams ADD CHECK (current_setting('transaction_isolation') = 'read committed')`)
	alterDatabase(t, direct, "SET default_transaction_isolation = serializable")
	for _, mode := range []pgx.QueryExecMode{pgx.QueryExecModeCacheDescribe, pgx.QueryExecModeExec, pgx.QueryExecModeSimpleProtocol} {
		pool := poolBehindPooler(t, direct, 1, func(c *pgxpool.Config) {
			c.ConnConfig.DefaultQueryExecMode = mode
			c.ConnConfig.OnNotice = func(_ *pgconn.PgConn, n *pgconn.Notice) { t.Errorf("%v: notice %q", mode, n.Message) }
		})
		store := openStore(t, pool, pgstore.Config{TransactionPooler: true})
		mustAppend(t, store, eventstore.To(newStream("s"), eventstore.NoStream, newEvent("1")))
		const want = "read committed"
		got, err := store.QueryEachWay(t.Context(), `SELECT current_setting('transaction_isolation')`)
		if err != nil || got != [4]string{want, want, want, want} {
			t.Errorf("%v: got %q, %v, want read committed each way", mode, got, err)
		}
		_, err = store.QueryEachWay(t.Context(), `SELECT missing`)
		if held := store.Pool().Stat().AcquiredConns(); err == nil || held != 0 {
			t.Errorf("%v: a bad statement gave %v and holds %d connections", mode, err, held)
		}
		if got := queryValue[string](t, pool, sessionSettingsSQL); got != "on, serializable" {
			t.Errorf("%v: the next client has settings %s, want on, serializable", mode, got)
		}
	}
}

func idleHook(c *pgxpool.Config) {
	c.PrepareConn = func(context.Context, *pgx.Conn) (bool, error) { return true, nil }
}

func TestHookThatSendsNothingCostsNoRoundTrip(t *testing.T) {
	t.Parallel()
	store := openStore(t, pgtest.New(t, pgtest.WithPoolConfig(idleHook)), pgstore.Config{MaxConns: 1})
	mustExec(t, store.Pool(), "SET jit = on")
	if got := queryValue[string](t, store.Pool(), "SHOW jit"); got != "on" {
		t.Error("the store has sent its settings again")
	}
}
