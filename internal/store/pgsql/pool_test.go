package pgsql_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/projection/projector"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/timers"
	"github.com/daybook-go/daybook/projection"
)

var check = livetest.Check

// demoted returns a pool whose connections open read-only until a write is rejected or promoted is set.
func demoted(t *testing.T, direct *pgxpool.Pool) (pool *pgxpool.Pool, promoted *atomic.Bool) {
	t.Helper()
	cfg, promoted := direct.Config(), new(atomic.Bool)
	pgsql.Configure(cfg, func(c *pgx.ConnConfig) {
		if !promoted.Load() {
			c.RuntimeParams["default_transaction_read_only"] = "on"
			c.OnPgError = func(*pgconn.PgConn, *pgconn.PgError) bool { promoted.Store(true); return true }
		}
	})
	pool, err := pgxpool.NewWithConfig(t.Context(), cfg)
	check(t, err)
	t.Cleanup(pool.Close)
	return pool, promoted
}

func TestViewsRecoverFromReadOnlyConnections(t *testing.T) {
	type deposited struct{ Cents int64 }
	catalog := eventstore.NewCatalog(eventstore.TypeOf[deposited]("account.deposited"))
	view := projection.View[string, int64]{Name: "balances", Version: 1, Events: catalog, Folds: []projection.Fold[string, int64]{
		projection.On(projection.ByStream, func(sum int64, e projection.Event[deposited]) int64 { return sum + e.Payload.Cents }),
	}}
	ctx, direct := t.Context(), pgtest.New(t)
	check(t, projector.Install(ctx, direct, view))
	store, err := pgstore.New(ctx, direct, pgstore.Config{})
	check(t, err)
	t.Cleanup(store.Close)
	event, err := catalog.Encode(deposited{7})
	check(t, err)
	result, err := store.Append(ctx, eventstore.To(eventstore.NewStreamID("account", "a"), eventstore.NoStream, event))
	check(t, err)

	pool, promoted := demoted(t, direct)
	runner, err := projector.NewRunner(pool, store.Log(), projection.Config{}, view)
	check(t, err)
	ended := make(chan error, 1)
	go func() { ended <- runner.Run(ctx) }()
	t.Cleanup(func() { check(t, <-ended) })
	sum, err := view.Get(ctx, direct, "a", projection.AtLeast(result.Token), projection.Within(time.Minute))
	if err != nil || sum != 7 || !promoted.Load() {
		t.Errorf("balance %d (%v), want 7; a write was rejected: %t", sum, err, promoted.Load())
	}
}

func TestTimersRecoverOnTheSharedPool(t *testing.T) {
	appPool, _ := demoted(t, pgtest.New(t))
	pool, err := pgsql.NewPool(t.Context(), appPool.Config())
	check(t, err)
	defer pool.Close()
	request := timers.ClaimRequest{Schema: "daybook", Queue: "q", Owner: "test", Limit: 1, Lease: time.Minute}
	if _, err := timers.Claim(t.Context(), pool, request); err == nil {
		t.Fatal("claimed on a read-only connection")
	}
	_, err = timers.Claim(t.Context(), pool, request)
	check(t, err)
}

func TestReadOnlyConnectionIsReplacedWithoutAWrite(t *testing.T) {
	testscale.Long(t)
	appPool, promoted := demoted(t, pgtest.Empty(t))
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	pool, err := pgsql.NewPool(ctx, appPool.Config())
	check(t, err)
	defer pool.Close()
	check(t, pool.Ping(ctx))
	promoted.Store(true)
	livetest.Eventually(t, "the pool has a writable connection", func() bool {
		var readOnly string
		check(t, pool.QueryRow(ctx, "SHOW transaction_read_only").Scan(&readOnly))
		return readOnly == "off"
	})
}

func TestAcquireHooksStayInEffect(t *testing.T) {
	cfg, calls := pgtest.Empty(t).Config(), 0
	ping := func() error {
		pool, err := pgsql.NewPool(t.Context(), cfg)
		check(t, err)
		defer pool.Close()
		return pool.Ping(t.Context())
	}
	//lint:ignore SA1019 Applications still set it.
	cfg.BeforeAcquire = func(context.Context, *pgx.Conn) bool { calls++; return true }
	check(t, ping())
	rejected := errors.New("rejected")
	cfg.PrepareConn = func(context.Context, *pgx.Conn) (bool, error) { return true, rejected }
	if err := ping(); !errors.Is(err, rejected) || calls != 1 {
		t.Errorf("got %v after %d calls of BeforeAcquire, want the error of PrepareConn after 1", err, calls)
	}
}
