package e2e_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox"
)

// wantRefusal checks that every write through tx is rejected with a message that contains text.
func wantRefusal(t *testing.T, tx daybook.Tx, text string) {
	t.Helper()
	_, sendErr := tx.Send(t.Context(), "1", apptest.Place{Cents: 1}, bus.WithKey("k"))
	_, enqueueErr := tx.Enqueue(t.Context(), "1", apptest.Ship{})
	_, appendErr := tx.Append(t.Context(), placedEvent(t, "1"))
	for _, err := range []error{sendErr, enqueueErr, appendErr, tx.Publish(t.Context(), outbox.Message{Topic: "t", Key: "k", Type: "t"})} {
		if apptest.WantError(t, err, text); !errors.Is(err, eventstore.ErrInvalid) {
			t.Errorf("got %v, want ErrInvalid", err)
		}
	}
}

func TestTxRefusesUnsuitableTransactions(t *testing.T) {
	forEachDriver(t, func(t *testing.T, pool *pgxpool.Pool, begin beginFunc) {
		s := newTxShop(t, pool, begin, daybook.Config{})
		for mode, text := range map[string]string{"ISOLATION LEVEL REPEATABLE READ": "READ COMMITTED", "READ ONLY": "read-only"} {
			tx := s.begin()
			tx.must(t, "SET TRANSACTION "+mode)
			wantRefusal(t, tx.Tx, text)
			livetest.Check(t, tx.commit())
			wantRefusal(t, tx.Tx, "has ended")
		}
		tx := s.begin()
		_ = tx.exec("SELECT 1/0")
		wantRefusal(t, tx.Tx, "aborted")

		tx = begin(t, s.App, pgtest.Empty(t))
		wantRefusal(t, tx.Tx, "the store's database")
		livetest.Check(t, tx.commit())
		s.wantRows(t, map[string]int{"shop.streams": 0, "shop.outbox": 0, "shop.outcomes": 0, "shop.operations": 0})
	})
}

// opaqueConnector hides the argument check of the pgx driver, so that database/sql treats it like another driver.
type opaqueConnector struct{ driver.Connector }

func (c opaqueConnector) Connect(ctx context.Context) (driver.Conn, error) {
	conn, err := c.Connector.Connect(ctx)
	return struct{ driver.Conn }{conn}, err
}

// formattingTx formats its statements itself and passes no arguments on, as bun.Tx does.
type formattingTx struct{ *sql.Tx }

func (tx formattingTx) ExecContext(ctx context.Context, query string, _ ...any) (sql.Result, error) {
	return tx.Tx.ExecContext(ctx, query)
}

// printingTx hides its *sql.Tx, and prints the arguments into the statement.
type printingTx struct {
	driver.Tx
	inner *sql.Tx
}

func (tx printingTx) ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error) {
	return tx.inner.ExecContext(ctx, fmt.Sprintf(query, args...))
}

func TestTxRefusesOtherValues(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.Empty(t)
	s := newTxShop(t, pool, beginSQL, daybook.Config{})
	db, opaque := stdlib.OpenDBFromPool(pool), sql.OpenDB(opaqueConnector{stdlib.GetPoolConnector(pool)})
	defer db.Close()
	defer opaque.Close()
	wantRefusal(t, s.WithTx(nil), "is nil")
	wantRefusal(t, s.WithSQLTx((*sql.Tx)(nil)), "is nil")
	wantRefusal(t, s.WithSQLTx(db), "is not a transaction")

	tx, err := opaque.Begin()
	livetest.Check(t, err)
	wantRefusal(t, s.WithSQLTx(tx), "opaqueConnector")
	livetest.Check(t, tx.Commit())

	tx, err = db.Begin()
	livetest.Check(t, err)
	wantRefusal(t, s.WithSQLTx(formattingTx{tx}), "pass tx.Tx, ")
	wantRefusal(t, s.WithSQLTx(&struct{ formattingTx }{formattingTx{tx}}), "pass tx.formattingTx.Tx, ")
	wantRefusal(t, s.WithSQLTx(printingTx{tx, tx}), "does not pass arguments on")
	livetest.Check(t, tx.Commit())

	tx, err = db.Begin()
	livetest.Check(t, err)
	rows, err := tx.Query("SELECT generate_series(1, 10)")
	livetest.Check(t, err)
	wantRefusal(t, s.WithSQLTx(tx), "close its rows")
	livetest.Check(t, rows.Close())
	command, err := s.Bus().Prepare(t.Context(), apptest.Ship{}, bus.To("1"))
	livetest.Check(t, err)
	_, err = s.Queue().Enqueue(s.WithSQLTx(tx).Context(t.Context()), command)
	apptest.WantError(t, err, "App.Enqueue")
	livetest.Check(t, tx.Commit())
	s.wantRows(t, map[string]int{"shop.streams": 0, "shop.outbox": 0})
}

func TestTxReportsALostConnection(t *testing.T) {
	testscale.Long(t)
	forEachDriver(t, func(t *testing.T, pool *pgxpool.Pool, begin beginFunc) {
		s := newTxShop(t, pool, begin, daybook.Config{})
		tx := s.begin()
		tx.send(t, "1", apptest.Place{Cents: 1})
		s.decide = func() { _ = tx.exec("SELECT pg_terminate_backend(pg_backend_pid())") }
		if _, err := tx.Send(t.Context(), "1", Settle{}); !errors.Is(err, eventstore.ErrUnavailable) || errors.Is(err, eventstore.ErrUnconfirmed) {
			t.Errorf("got %v, want ErrUnavailable", err)
		}
		if tx.commit() == nil {
			t.Error("the commit succeeded")
		}
		s.wantState(t, t.Context(), "1", apptest.Order{})
	})
}

func TestTxAsARestrictedRoleChecksTheSequence(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	owner := pgtest.New(t)
	pool := livetest.RuntimeRole(t, owner, "daybook")
	register := func(app *daybook.App) { apptest.RegisterOrders(app) }
	livetest.Check(t, apptest.New(t, owner, register).Migrate(t.Context()))
	app := apptest.New(t, pool, register)
	apptest.PlaceOrder(t, app, "1")
	apptest.PlaceOrder(t, app, "2")
	livetest.Exec(t, owner, "SELECT setval('daybook.log_position', 1)") // as after a failover
	early := beginSQL(t, app, pool)
	if _, err := early.Enqueue(t.Context(), "1", apptest.Ship{}); !errors.Is(err, eventstore.ErrBusy) {
		t.Errorf("Enqueue: got %v, want ErrBusy", err)
	}
	livetest.Check(t, early.commit())
	attempts := 0
	livetest.Eventually(t, "the sequence is repaired", func() bool {
		tx := beginSQL(t, app, pool)
		_, err := tx.Send(t.Context(), "3", apptest.Place{Cents: 1}, bus.WithKey("k"))
		if attempts++; (attempts == 1 || err != nil) && !(errors.Is(err, postgres.ErrNoRange) && errors.Is(err, eventstore.ErrBusy)) {
			t.Fatalf("attempt %d: got %v, want ErrNoRange and ErrBusy", attempts, err)
		}
		livetest.Check(t, tx.commit())
		return err == nil
	})
}

func TestTxHoldsTheHeadAndIsNamedByStatus(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.Empty(t)
	s := newTxShop(t, pool, beginSQL, daybook.Config{})
	tx := s.begin()
	tx.must(t, "SET LOCAL application_name = 'billing'")
	tx.send(t, "1", apptest.Place{Cents: 1})
	apptest.PlaceOrder(t, s.App, "2")
	visible := func() (ids []string) {
		for e, err := range s.Store().ReadAll(t.Context(), eventstore.Position{}, eventstore.Filter{}) {
			livetest.Check(t, err)
			ids = append(ids, e.Stream.ID)
		}
		return ids
	}
	status, err := overview.Read(t.Context(), pool, "shop")
	if b := status.Log.Blocker; err != nil || b == nil || b.Application != "billing" || len(visible()) > 0 {
		t.Errorf("got the blocker %+v, %v and the events %v, want billing and none", b, err, visible())
	}
	livetest.Check(t, tx.commit())
	if got := visible(); !slices.Equal(got, []string{"1", "2"}) {
		t.Errorf("after the commit: got %v, want both events", got)
	}
}

// The writing App does not run, and the listener stands for another process.
func TestTxCommitWakesConsumers(t *testing.T) {
	t.Parallel()
	pool := pgtest.Empty(t)
	s := newTxShop(t, pool, beginSQL, daybook.Config{}, func(s *txShop) { s.Relay(apptest.NewRecorder()) })
	_, err := s.Open(t.Context())
	livetest.Check(t, err)
	channel := make(chan string, 1)
	cfg := pool.Config()
	cfg.ConnConfig.Tracer = listenTracer(channel)
	livetest.Start(t, livetest.Store(t, livetest.Connect(t, cfg), pgstore.Config{Schema: "shop"}).Run)
	listener, err := pgx.ConnectConfig(t.Context(), pool.Config().ConnConfig)
	livetest.Check(t, err)
	defer listener.Close(context.Background())
	commits, _, _ := strings.Cut(<-channel, ";") // the other channels carry hints and demands
	livetest.Exec(t, listener, commits)

	for name, write := range map[string]func(ctx context.Context, tx pgx.Tx) error{
		"Send": func(ctx context.Context, tx pgx.Tx) error {
			_, err := s.WithTx(tx).Send(ctx, "1", apptest.Place{Cents: 1})
			return err
		},
		"Enqueue": func(ctx context.Context, tx pgx.Tx) error {
			_, err := s.WithTx(tx).Enqueue(ctx, "1", apptest.Ship{})
			return err
		},
		"Publish": func(ctx context.Context, tx pgx.Tx) error {
			return s.WithTx(tx).Publish(ctx, outbox.Message{Topic: "t", Key: "k", Type: "t"})
		},
		"Append": func(ctx context.Context, tx pgx.Tx) error {
			_, err := s.WithTx(tx).Append(ctx, placedEvent(t, "2"))
			return err
		},
	} {
		notified := func(within time.Duration) bool {
			ctx, cancel := context.WithTimeout(t.Context(), within)
			defer cancel()
			_, err := listener.WaitForNotification(ctx)
			return err == nil
		}
		livetest.Check(t, pgx.BeginFunc(t.Context(), pool, func(tx pgx.Tx) error {
			err := write(t.Context(), tx)
			if notified(20 * time.Millisecond) {
				t.Errorf("%s: got a notification before the commit", name)
			}
			return err
		}))
		if !notified(30 * time.Second) {
			t.Errorf("%s: got no notification after the commit", name)
		}
	}
}

// listenTracer reports the statement with which a store listens for appends.
type listenTracer chan string

func (l listenTracer) TraceQueryStart(ctx context.Context, _ *pgx.Conn, q pgx.TraceQueryStartData) context.Context {
	if strings.HasPrefix(q.SQL, "LISTEN") && len(l) == 0 {
		l <- q.SQL
	}
	return ctx
}

func (listenTracer) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

func TestTxEncryptsPersonalFields(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool, keyset := pgtest.Empty(t), filepath.Join(t.TempDir(), "keyset.json")
	livetest.Check(t, privacy.AddLocalKey(keyset))
	var customers *aggregate.Repository[Customer, Registered]
	s := newTxShop(t, pool, beginSQL, daybook.Config{Privacy: privacy.Config{KMS: privacy.LocalKeyset(keyset)}},
		func(s *txShop) { customers = daybook.Aggregate(s.App, CustomerType, aggregate.WithCache(1<<20)) })
	apptest.Start(t, s.App)
	register := func(Customer) ([]Registered, error) {
		return []Registered{{Customer: "c1", Email: "ada@example.com"}}, nil
	}
	wantEmail := func(ctx context.Context, want string) {
		t.Helper()
		if got, err := customers.Load(ctx, "1"); err != nil || got.State.Email != want {
			t.Errorf("got %+v, %v, want the address %q", got.State, err, want)
		}
	}
	// The first transaction creates the key, and its rollback must not lose the key that this process has cached.
	for _, end := range []func(ownTx) error{func(tx ownTx) error { return tx.rollback() }, func(tx ownTx) error { return tx.commit() }} {
		tx := s.begin()
		_, err := customers.Handle(tx.Context(t.Context()), "1", register)
		livetest.Check(t, err)
		wantEmail(tx.Context(t.Context()), "ada@example.com")
		livetest.Check(t, end(tx))
	}
	s.wantRows(t, map[string]int{"shop.subject_keys": 1, "shop.events": 1, "shop.events WHERE position('ada@' IN data) > 0": 0})
	_, err := s.Forget(t.Context(), "c1", "test", "request")
	livetest.Check(t, err)
	wantEmail(s.begin().Context(t.Context()), privacy.ErasedFor("c1"))
}

func TestTxOfTwoReleasesFeedsARebuiltInlineView(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool, view := pgtest.Empty(t), inlineStatus()
	view.Name = "rebuilt"
	old := newTxShop(t, pool, beginSQL, daybook.Config{}, func(s *txShop) { s.Project(view) })
	apptest.PlaceOrder(t, old.App, "0")
	view.Version, view.CompatibleWith = 2, 1
	next := newTxShop(t, pool, beginSQL, daybook.Config{}, func(s *txShop) { s.Project(view) })
	place := func(s *txShop, id string) {
		tx := s.begin()
		tx.must(t, "SAVEPOINT s")
		tx.send(t, "abandoned", apptest.Place{Cents: 1})
		tx.must(t, "ROLLBACK TO s")
		tx.send(t, id, apptest.Place{Cents: 1})
		livetest.Check(t, tx.commit())
	}
	place(old, "1")
	place(next, "2")
	apptest.Start(t, next.App)
	place(old, "3")
	place(next, "4")
	livetest.Check(t, apptest.WaitIdle(t, next.App))
	for _, id := range []string{"0", "1", "2", "3", "4"} {
		apptest.WantStatus(t, pool, view, id, "placed")
	}
	next.wantRows(t, map[string]int{"readmodels.rebuilt": 5})
}
