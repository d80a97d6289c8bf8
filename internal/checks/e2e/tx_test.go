package e2e_test

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/snapshot"
)

// ownTx is a transaction of the application, of either driver.
type ownTx struct {
	daybook.Tx
	exec             func(sql string) error
	commit, rollback func() error
}

func (tx ownTx) must(t *testing.T, sql string) {
	t.Helper()
	livetest.Check(t, tx.exec(sql))
}

func (tx ownTx) send(t *testing.T, id string, command any, opts ...bus.SendOption) bus.Reply {
	t.Helper()
	reply, err := tx.Send(t.Context(), id, command, opts...)
	livetest.Check(t, err)
	return reply
}

type beginFunc func(t *testing.T, app *daybook.App, pool *pgxpool.Pool) ownTx

func beginPgx(t *testing.T, app *daybook.App, pool *pgxpool.Pool) ownTx {
	ctx := context.Background()
	tx, err := pool.Begin(ctx)
	livetest.Check(t, err)
	t.Cleanup(func() { _ = tx.Rollback(ctx) })
	exec := func(sql string) error {
		_, err := tx.Exec(ctx, sql)
		return err
	}
	return ownTx{app.WithTx(tx), exec, func() error { return tx.Commit(ctx) }, func() error { return tx.Rollback(ctx) }}
}

func beginSQL(t *testing.T, app *daybook.App, pool *pgxpool.Pool) ownTx {
	db := stdlib.OpenDBFromPool(pool)
	tx, err := db.Begin()
	livetest.Check(t, err)
	t.Cleanup(func() { _, _ = tx.Rollback(), db.Close() })
	exec := func(sql string) error {
		_, err := tx.Exec(sql)
		return err
	}
	return ownTx{app.WithSQLTx(tx), exec, tx.Commit, tx.Rollback}
}

var errNotPlaced, errTooLarge = errors.New("the order is not placed"), errors.New("the order is too large")

type (
	// Settle is refused unless the order is placed.
	Settle struct{}
	// Do runs the function of its txShop as a handler.
	Do struct{}
)

// txShop is an App in the schema shop with a cache, snapshots and an inline view.
type txShop struct {
	*daybook.App
	pool   *pgxpool.Pool
	orders *aggregate.Repository[apptest.Order, apptest.Event]
	begin  func() ownTx
	log    livetest.LogBuffer
	do     func(ctx context.Context) error
	decide func() // called by each decision of Settle
}

func newTxShop(t *testing.T, pool *pgxpool.Pool, begin beginFunc, cfg daybook.Config, more ...func(*txShop)) *txShop {
	s := &txShop{pool: pool, decide: func() {}}
	cfg.Schema, cfg.Logger = "shop", slog.New(slog.NewTextHandler(&s.log, &slog.HandlerOptions{Level: slog.LevelWarn}))
	s.App = daybook.New(pool, cfg)
	t.Cleanup(s.Close)
	s.orders = daybook.Aggregate(s.App, apptest.OrderType, s.Snapshots(snapshot.Every(1)), aggregate.WithCache(1<<20))
	daybook.Command(s.App, "order.place", s.orders, apptest.Place.Decide, aggregate.Refuses("too_large", errTooLarge))
	daybook.Command(s.App, "order.ship", s.orders, apptest.Ship.Decide)
	daybook.Command(s.App, "order.settle", s.orders, func(_ Settle, o apptest.Order) ([]apptest.Event, error) {
		if s.decide(); o.Status != "placed" {
			return nil, errNotPlaced
		}
		return []apptest.Event{apptest.Paid{}}, nil
	})
	daybook.Handle(s.App, "do", func(ctx context.Context, _ string, _ Do) (bus.Reply, error) { return bus.Reply{}, s.do(ctx) }, bus.WithoutKey())
	s.Project(inlineStatus())
	for _, register := range more {
		register(s)
	}
	livetest.Check(t, s.Migrate(t.Context()))
	livetest.Exec(t, pool, "CREATE TABLE IF NOT EXISTS notes (text text)")
	s.begin = func() ownTx { return begin(t, s.App, pool) }
	return s
}

func inlineStatus() projection.View[string, apptest.Order] {
	view := apptest.StatusView("inline_status")
	view.Inline, view.StoreSchema = true, "shop"
	return view
}

// forEachDriver runs a test with a pgx.Tx and with a *sql.Tx.
func forEachDriver(t *testing.T, test func(*testing.T, *pgxpool.Pool, beginFunc)) {
	t.Parallel()
	for name, begin := range map[string]beginFunc{"pgx": beginPgx, "sql": beginSQL} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, pgtest.Empty(t), begin)
		})
	}
}

// wantRows compares the number of rows in each table.
func (s *txShop) wantRows(t *testing.T, want map[string]int) {
	t.Helper()
	for table, n := range want {
		if got := livetest.QueryValue[int](t, s.pool, "SELECT count(*) FROM "+table); got != n {
			t.Errorf("%s: got %d rows, want %d", table, got, n)
		}
	}
}

func (s *txShop) wantState(t *testing.T, ctx context.Context, id string, want apptest.Order) {
	t.Helper()
	if got, err := s.orders.Load(ctx, id); err != nil || got.State != want {
		t.Errorf("order %s: got %+v, %v, want %+v", id, got.State, err, want)
	}
}

func placedEvent(t *testing.T, id string) eventstore.Write {
	e, err := apptest.Events.Encode(apptest.Placed{Cents: 1})
	livetest.Check(t, err)
	return eventstore.To(apptest.OrderType.Stream(id), eventstore.Exactly(0), e)
}

func TestTxCommitsOrRollsBackEverything(t *testing.T) {
	forEachDriver(t, func(t *testing.T, pool *pgxpool.Pool, begin beginFunc) {
		var seen atomic.Int32
		count := func(next bus.Handler) bus.Handler {
			return func(ctx context.Context, c *bus.Command) (bus.Reply, error) {
				seen.Add(1)
				return next(ctx, c)
			}
		}
		// The application's only connection is in the transaction, also while the App opens.
		cfg := pool.Config()
		cfg.MaxConns = 1
		s := newTxShop(t, livetest.Connect(t, cfg), begin, daybook.Config{Middleware: []bus.Middleware{count}},
			func(s *txShop) { s.Publish("orders", apptest.NewRecorder()) })
		for n, end := range []func(ownTx) error{func(tx ownTx) error { return tx.rollback() }, func(tx ownTx) error { return tx.commit() }} {
			tx := s.begin()
			tx.must(t, "INSERT INTO notes VALUES ('placed')")
			if reply := tx.send(t, "1", apptest.Place{Cents: 5}, bus.WithKey("k")); reply.Repeated {
				t.Error("the key of a rolled-back transaction is still in use")
			}
			tx.send(t, "1", Settle{})
			_, appendErr := tx.Append(t.Context(), placedEvent(t, "2"))
			first, err := tx.Enqueue(t.Context(), "1", apptest.Ship{}, bus.WithKey("ship"))
			if again, err := tx.Enqueue(t.Context(), "1", apptest.Ship{}, bus.WithKey("ship")); !errors.Is(err, bus.ErrDuplicate) || again != first {
				t.Errorf("second Enqueue: got %v, %v, want %v", again, err, first)
			}
			livetest.Check(t, errors.Join(appendErr, err, tx.Publish(t.Context(), outbox.Message{Topic: "mail", Key: "1", Type: "receipt"})))
			s.wantState(t, t.Context(), "1", apptest.Order{})
			livetest.Check(t, end(tx))
			s.wantRows(t, map[string]int{
				"notes": n, "shop.events": 3 * n, "shop.streams": 2 * n, "shop.outcomes": 2 * n, "shop.operations": n, "readmodels.inline_status": 2 * n,
				"shop.outbox WHERE topic = 'orders'": 3 * n, "shop.outbox WHERE topic IN ('mail', 'commands')": 2 * n,
			})
		}
		livetest.Until(t, pool, "the snapshot is stored", "SELECT count(*) = 1 FROM shop.stream_snapshots WHERE version = 2")
		s.Close()
		if log := s.log.String(); log != "" || seen.Load() != 4 {
			t.Errorf("got %d commands in the middleware and the warnings %q, want 4 and none", seen.Load(), log)
		}
	})
}

func TestTxIsJoinedByHandlers(t *testing.T) {
	forEachDriver(t, func(t *testing.T, pool *pgxpool.Pool, begin beginFunc) {
		s := newTxShop(t, pool, begin, daybook.Config{})
		other := newTxShop(t, pool, begin, daybook.Config{})
		tx := s.begin()
		s.do = func(ctx context.Context) error {
			_, handleErr := s.orders.Handle(ctx, "1", apptest.Place{Cents: 1}.Decide)
			s.wantState(t, ctx, "1", apptest.Order{Cents: 1, Status: "placed"})
			_, transactErr := aggregate.Transact(ctx, s.Store(), func(w *aggregate.Work) error {
				return errors.Join(s.orders.Preload(w, "1", "2"), tx.exec("INSERT INTO notes VALUES ('in Transact')"),
					s.orders.In(w, "1").Decide(apptest.Pay{}.Decide), s.orders.In(w, "2").Decide(apptest.Place{Cents: 2}.Decide))
			}, aggregate.WithIdempotencyKey("both", aggregate.ForRequest(nil), aggregate.TellIfRunning()))
			_, sendErr := other.Send(ctx, "2", Settle{}, bus.WithKey("nested"))
			_, enqueueErr := s.Enqueue(ctx, "2", apptest.Ship{}, bus.WithKey("later"))
			for _, err := range s.Store().ReadStream(ctx, apptest.OrderType.Stream("2"), eventstore.Range{}) {
				livetest.Check(t, errors.Join(err, tx.exec("INSERT INTO notes VALUES ('in a read')")))
			}
			return errors.Join(handleErr, transactErr, sendErr, enqueueErr)
		}
		tx.send(t, "", Do{})
		livetest.Check(t, tx.rollback())
		s.wantRows(t, map[string]int{"notes": 0, "shop.events": 0, "shop.outcomes": 0, "shop.outbox": 0})
		tx = s.begin()
		tx.send(t, "", Do{})
		livetest.Check(t, tx.commit())
		s.wantRows(t, map[string]int{"notes": 3, "shop.events": 4, "shop.outcomes": 2, "shop.outbox": 1})
	})
}

func TestTxRollbackLeavesNoState(t *testing.T) {
	forEachDriver(t, func(t *testing.T, pool *pgxpool.Pool, begin beginFunc) {
		s := newTxShop(t, pool, begin, daybook.Config{})
		tx := s.begin()
		tx.must(t, "SAVEPOINT s")
		tx.send(t, "1", apptest.Place{Cents: 1})
		tx.send(t, "2", apptest.Place{Cents: 1})
		tx.must(t, "ROLLBACK TO s")
		s.wantState(t, tx.Context(t.Context()), "2", apptest.Order{})
		tx.must(t, "SAVEPOINT s")
		tx.send(t, "3", apptest.Place{Cents: 9})
		tx.must(t, "ROLLBACK TO s")
		// Other events take the versions that the cache and the waiting snapshots have.
		_, err := tx.Append(t.Context(), placedEvent(t, "3"))
		livetest.Check(t, errors.Join(err, tx.commit()))

		tx = s.begin()
		tx.send(t, "4", apptest.Place{Cents: 9})
		livetest.Check(t, tx.rollback())
		_, err = s.Store().Append(t.Context(), placedEvent(t, "4"))
		livetest.Check(t, err)
		s.wantState(t, t.Context(), "1", apptest.Order{})
		s.wantState(t, t.Context(), "3", apptest.Order{Cents: 1, Status: "placed"})
		s.wantState(t, t.Context(), "4", apptest.Order{Cents: 1, Status: "placed"})
		s.Close()
		s.wantRows(t, map[string]int{"shop.stream_snapshots": 0})
		if log := s.log.String(); log != "" {
			t.Errorf("got the warnings %q, want none", log)
		}
	})
}

func TestTxStaysUsableAfterRejections(t *testing.T) {
	forEachDriver(t, func(t *testing.T, pool *pgxpool.Pool, begin beginFunc) {
		var s *txShop
		rules := whilePlacing(func(ctx context.Context, tx pgx.Tx, e projection.Event[apptest.Placed]) error {
			switch id := e.Stream.ID; id {
			case "large":
				s.wantState(t, ctx, id, apptest.Order{Cents: 1, Status: "placed"})
				return errTooLarge
			case "panic":
				panic("handler")
			case "ignored":
				_, _ = tx.Exec(ctx, "SELECT 1/0")
			}
			return nil
		})
		rules.StoreSchema = "shop"
		s = newTxShop(t, pool, begin, daybook.Config{}, func(s *txShop) { s.Project(rules) })
		apptest.PlaceOrder(t, s.App, "1")
		tx := s.begin()
		s.decide = func() { // a concurrent command wins once
			s.decide = func() {}
			_, err := s.Send(t.Context(), "1", apptest.Place{Cents: 7})
			livetest.Check(t, err)
		}
		if reply := tx.send(t, "1", Settle{}, bus.WithKey("settle")); reply.Version != 3 || reply.Attempts != 2 {
			t.Errorf("after a conflict: got %+v, want version 3 in 2 attempts", reply)
		}
		if _, err := tx.Append(t.Context(), placedEvent(t, "new"), placedEvent(t, "1")); !errors.Is(err, eventstore.ErrConflict) {
			t.Errorf("Append: got %v, want a conflict", err)
		}
		if _, err := tx.Send(t.Context(), "2", Settle{}, bus.WithKey("settle")); !errors.Is(err, eventstore.ErrReusedKey) {
			t.Errorf("got %v, want a reused key", err)
		}
		if reply, err := tx.Send(t.Context(), "2", Settle{}, bus.WithKey("refused")); !errors.Is(err, errNotPlaced) || !reply.Refused {
			t.Errorf("got %+v, %v, want a refusal", reply, err)
		}
		for id, want := range map[string]string{"large": "too large", "panic": "panic", "ignored": "a statement had failed"} {
			_, err := tx.Send(t.Context(), id, apptest.Place{Cents: 1})
			apptest.WantError(t, err, want)
		}
		tx.must(t, "INSERT INTO notes VALUES ('still usable')")
		livetest.Check(t, tx.commit())
		s.wantRows(t, map[string]int{"notes": 1, "shop.events": 3, "shop.streams": 1, "readmodels.inline_status": 1})
		if reply, err := s.Send(t.Context(), "2", Settle{}, bus.WithKey("refused")); !errors.Is(err, aggregate.ErrRefused) || !reply.Repeated {
			t.Errorf("got %+v, %v, want the stored refusal", reply, err)
		}
	})
}

const lockWaitSQL = `SELECT EXISTS (SELECT FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock')`

func TestTxKeyTakesEffectOnce(t *testing.T) {
	testscale.Long(t)
	forEachDriver(t, func(t *testing.T, pool *pgxpool.Pool, begin beginFunc) {
		s := newTxShop(t, pool, begin, daybook.Config{})
		place := apptest.Place{Cents: 1}
		for key, commits := range map[string]bool{"committed": true, "rolled-back": false} {
			first, second := s.begin(), s.begin()
			first.send(t, key, place, bus.WithKey(key))
			done := make(chan struct{})
			go func() {
				defer close(done)
				if reply, err := second.Send(t.Context(), key, place, bus.WithKey(key)); errors.Is(err, bus.ErrDuplicate) != commits || !commits && err != nil || reply.Repeated != commits || reply.Version != 1 {
					t.Errorf("after a %s transaction: got %+v, %v", key, reply, err)
				}
			}()
			livetest.Until(t, pool, "the second transaction waits", lockWaitSQL)
			if commits {
				livetest.Check(t, first.commit())
			} else {
				livetest.Check(t, first.rollback())
			}
			<-done
			livetest.Check(t, second.commit())
			if reply, err := s.Send(t.Context(), key, place, bus.WithKey(key)); err != nil || !reply.Repeated {
				t.Errorf("App.Send: got %+v, %v, want a repeat", reply, err)
			}
		}
		plain, err := s.Send(t.Context(), "plain", place, bus.WithKey("plain"))
		livetest.Check(t, err)
		_, err = s.begin().Send(t.Context(), "plain", place, bus.WithKey("plain"))
		if duplicate, ok := errors.AsType[*bus.DuplicateError](err); !ok || !duplicate.Reply.Repeated || duplicate.Reply.Token.String() != plain.Token.String() {
			t.Errorf("got %v, want a duplicate with the reply %+v", err, plain)
		}
		s.wantRows(t, map[string]int{"shop.events": 3})
	})
}

func TestTxLeavesSettingsAlone(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.Empty(t)
	for _, mode := range []pgx.QueryExecMode{pgx.QueryExecModeCacheDescribe, pgx.QueryExecModeExec, pgx.QueryExecModeSimpleProtocol} {
		cfg := pool.Config()
		cfg.ConnConfig.DefaultQueryExecMode = mode
		var pooled daybook.Config
		pooled.Store.TransactionPooler = true
		s := newTxShop(t, livetest.Connect(t, cfg), beginSQL, pooled)
		tx := s.begin()
		const settings = `SELECT name, setting FROM pg_settings WHERE name NOT LIKE 'plpgsql.%'`
		tx.must(t, "SET LOCAL search_path = pg_temp; SET LOCAL lock_timeout = '7s'; CREATE TEMP TABLE earlier AS "+settings)
		tx.send(t, mode.String(), apptest.Place{Cents: 1}, bus.WithKey(mode.String()))
		if _, err := tx.Send(t.Context(), mode.String(), apptest.Place{Cents: 1}, bus.WithKey(mode.String())); !errors.Is(err, bus.ErrDuplicate) {
			t.Fatalf("got %v, want a duplicate", err)
		}
		_, err := s.orders.Handle(tx.Context(t.Context()), mode.String(), apptest.Pay{}.Decide, aggregate.Exclusive())
		livetest.Check(t, err)
		_, err = tx.Enqueue(t.Context(), "1", apptest.Ship{})
		livetest.Check(t, err)
		// The server's test configuration may turn synchronous_commit off, which a write raises.
		tx.must(t, `DO $$ DECLARE changed text := (SELECT string_agg(name, ', ') FROM (`+settings+` EXCEPT TABLE earlier) x WHERE name <> 'synchronous_commit');
			BEGIN ASSERT changed IS NULL, changed; END $$`)
		livetest.Check(t, tx.rollback())

		tx = s.begin()
		tx.must(t, "SET TRANSACTION ISOLATION LEVEL SERIALIZABLE")
		_, err = tx.Send(t.Context(), "1", apptest.Place{Cents: 1})
		apptest.WantError(t, err, "serializable")
		livetest.Check(t, tx.commit())
	}
}

func TestTxRollbackTokenEndsItsWait(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool, view := pgtest.Empty(t), apptest.StatusView("status")
	view.StoreSchema = "shop"
	s := newTxShop(t, pool, beginSQL, daybook.Config{}, func(s *txShop) { s.Project(view) })
	apptest.Start(t, s.App)
	tx := s.begin()
	token := tx.send(t, "1", apptest.Place{Cents: 1}).Token
	livetest.Check(t, tx.rollback())
	if _, err := view.Get(t.Context(), pool, "1", projection.AtLeast(token)); !errors.Is(err, eventstore.ErrHistory) {
		t.Errorf("at the end of the log: got %v, want ErrHistory", err)
	}
	apptest.PlaceOrder(t, s.App, "2")
	if _, err := view.Get(t.Context(), pool, "1", projection.AtLeast(token)); !errors.Is(err, projection.ErrNotFound) {
		t.Errorf("after a later commit: got %v, want no row", err)
	}
}

func TestTxLockFailureIsLeftToTheCaller(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.Empty(t)
	s := newTxShop(t, pool, beginSQL, daybook.Config{})
	apptest.PlaceOrder(t, s.App, "1")
	holder, waiter := s.begin(), s.begin()
	holder.send(t, "1", apptest.Place{Cents: 1})
	waiter.must(t, "SET LOCAL lock_timeout = '10ms'") // is handled like a deadlock, without its one-second wait
	decisions := 0
	s.decide = func() { decisions++ }
	_, err := waiter.Send(t.Context(), "1", Settle{})
	if !errors.Is(err, eventstore.ErrBusy) || !strings.Contains(err.Error(), "whole transaction") || decisions != 1 {
		t.Errorf("got %v after %d decisions, want ErrBusy after one", err, decisions)
	}
	livetest.Check(t, waiter.commit())
}
