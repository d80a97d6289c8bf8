package gorm

import (
	"context"
	"database/sql"
	"errors"
	"net/url"
	"slices"
	"testing"

	"github.com/XSAM/otelsql"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	_ "github.com/lib/pq"
	"go.opentelemetry.io/otel/codes"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres/postgrestest"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/telemetry"
)

type Invoice struct{ ID string }

// Settle calls the fixture's function decide before it pays.
type Settle struct{}

var errAbandoned = errors.New("the application rolls back")

type fixture struct {
	*testing.T
	pool   *pgxpool.Pool
	app    *daybook.App
	db     *gorm.DB
	orders *aggregate.Repository[apptest.Order, apptest.Event]
	decide func()
}

func newFixture(t *testing.T) *fixture {
	f := &fixture{T: t, pool: postgrestest.New(t)}
	f.app = apptest.Start(t, apptest.New(t, f.pool, func(app *daybook.App) {
		f.orders = apptest.RegisterOrders(app)
		daybook.Command(app, "order.settle", f.orders, func(_ Settle, o apptest.Order) ([]apptest.Event, error) {
			f.decide()
			return apptest.Pay{}.Decide(o)
		})
		inline := apptest.StatusView("inline_status")
		inline.Inline = true
		app.Project(apptest.OrderStatus, inline)
	}))
	return f
}

// forEachMode runs a test with each of the ways in which GORM sends statements.
func forEachMode(t *testing.T, test func(*fixture)) {
	for name, mode := range map[string]struct{ prepare, simple bool }{"default": {}, "PrepareStmt": {prepare: true}, "simple protocol": {simple: true}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t)
			var err error
			f.db, err = gorm.Open(postgres.New(postgres.Config{DSN: postgrestest.URL(f.pool), PreferSimpleProtocol: mode.simple}),
				&gorm.Config{PrepareStmt: mode.prepare})
			livetest.Check(t, err)
			db, err := f.db.DB()
			livetest.Check(t, errors.Join(err, f.db.AutoMigrate(&Invoice{})))
			defer db.Close()
			db.SetMaxOpenConns(1)
			test(f)
		})
	}
}

// place creates an invoice and places its order.
func (f *fixture) place(tx *gorm.DB, id string) error {
	if err := tx.Create(&Invoice{ID: id}).Error; err != nil {
		return err
	}
	_, err := f.app.WithSQLTx(tx.Statement.ConnPool).Send(f.Context(), id, apptest.Place{Cents: 1}, bus.WithKey(id))
	return err
}

// want checks that exactly the given orders have an invoice, events, a key and a row in the inline view.
func (f *fixture) want(ids ...string) {
	f.Helper()
	for _, query := range []string{
		"SELECT id FROM invoices", "SELECT DISTINCT substr(stream_id, 7) FROM daybook.events",
		"SELECT key FROM daybook.outcomes WHERE length(key) = 1", "SELECT key FROM readmodels.inline_status",
	} {
		if got := livetest.QueryColumn[string](f, f.pool, query+" ORDER BY 1"); !slices.Equal(got, ids) {
			f.Errorf("%s: got %v, want %v", query, got, ids)
		}
	}
}

// placeAlone is the example of the manual.
func placeAlone(ctx context.Context, db *gorm.DB, app *daybook.App, id string, command any) error {
	// region gorm
	err := db.Transaction(func(tx *gorm.DB) error {
		if err := tx.Create(&Invoice{ID: id}).Error; err != nil {
			return err
		}
		_, err := app.WithSQLTx(tx.Statement.ConnPool).Send(ctx, id, command)
		return err
	})
	// endregion
	return err
}

func TestGORMRollbackAndCommit(t *testing.T) {
	forEachMode(t, func(f *fixture) {
		for _, result := range []error{errAbandoned, nil} {
			f.want()
			err := f.db.Transaction(func(tx *gorm.DB) error {
				livetest.Check(f, f.place(tx, "1"))
				_, err := f.app.WithSQLTx(tx.Statement.ConnPool).Enqueue(f.Context(), "1", apptest.Ship{})
				livetest.Check(f, err)
				return result
			})
			if !errors.Is(err, result) {
				f.Fatalf("got %v, want %v", err, result)
			}
		}
		livetest.Check(f, apptest.WaitIdle(f.T, f.app))
		apptest.WantStatus(f.T, f.pool, apptest.OrderStatus, "1", "shipped")
		apptest.WantError(f.T, placeAlone(f.Context(), f.db, f.app, "2", apptest.Place{}), "positive")
		f.want("1")
	})
}

func TestGORMNestedTransactions(t *testing.T) {
	forEachMode(t, func(f *fixture) {
		livetest.Check(f, f.db.Transaction(func(tx *gorm.DB) error {
			err := tx.Transaction(func(tx *gorm.DB) error {
				livetest.Check(f, f.place(tx, "1"))
				return errAbandoned
			})
			if !errors.Is(err, errAbandoned) {
				return err
			}
			return errors.Join(tx.Transaction(func(tx *gorm.DB) error { return f.place(tx, "2") }), f.place(tx, "3"))
		}))
		f.want("2", "3")
	})
}

func TestGORMConflict(t *testing.T) {
	forEachMode(t, func(f *fixture) {
		livetest.Check(f, f.db.Transaction(func(tx *gorm.DB) error { return f.place(tx, "1") }))
		f.decide = func() { // a concurrent command wins once
			f.decide = func() {}
			_, err := f.app.Send(f.Context(), "1", apptest.Place{Cents: 7})
			livetest.Check(f, err)
		}
		livetest.Check(f, f.db.Transaction(func(tx *gorm.DB) error {
			joined := f.app.WithSQLTx(tx.Statement.ConnPool)
			if reply, err := joined.Send(f.Context(), "1", Settle{}); err != nil || reply.Attempts != 2 || reply.Version != 3 {
				f.Errorf("got %+v, %v, want version 3 in 2 attempts", reply, err)
			}
			event, err := apptest.Events.Encode(apptest.Paid{})
			livetest.Check(f, err)
			stale := eventstore.To(apptest.OrderType.Stream("1"), eventstore.Exactly(1), event)
			if _, err := joined.Append(f.Context(), stale); !errors.Is(err, eventstore.ErrConflict) {
				f.Errorf("Append: got %v, want a conflict", err)
			}
			return f.place(tx, "2")
		}))
		f.want("1", "2")
	})
}

func TestGORMOutsideATransactionIsRefused(t *testing.T) {
	forEachMode(t, func(f *fixture) {
		_, err := f.app.WithSQLTx(f.db.Statement.ConnPool).Send(f.Context(), "1", apptest.Place{Cents: 1})
		apptest.WantError(f.T, err, "is not a transaction", "db.Transaction")
		f.want()
	})
}

// sendIn places an order in a transaction of db, and commits that whatever the result.
func (f *fixture) sendIn(db *sql.DB) error {
	defer db.Close()
	tx, err := db.BeginTx(f.Context(), nil)
	livetest.Check(f, err)
	_, err = f.app.WithSQLTx(tx).Send(f.Context(), "1", apptest.Place{Cents: 1})
	livetest.Check(f, tx.Commit())
	return err
}

func TestTracedDriverReportsNoErrors(t *testing.T) {
	f, spans := newFixture(t), tracetest.NewSpanRecorder()
	provider := sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(spans))
	defer func() { _ = provider.Shutdown(context.Background()) }()
	db, err := otelsql.Open("pgx", postgrestest.URL(f.pool), otelsql.WithTracerProvider(provider))
	livetest.Check(t, err)
	livetest.Check(t, f.sendIn(db))
	failed := func(s sdktrace.ReadOnlySpan) bool { return s.Status().Code == codes.Error }
	if order, err := f.orders.Load(t.Context(), "1"); err != nil || order.Version != 1 || len(spans.Ended()) == 0 || slices.ContainsFunc(spans.Ended(), failed) {
		t.Errorf("got %+v, %v and %d spans, want version 1 and spans without errors", order, err, len(spans.Ended()))
	}
}

func TestLibPQIsRefused(t *testing.T) {
	f := newFixture(t)
	// lib/pq rejects the cheap password hash of the test server's own role.
	role := livetest.RuntimeRole(t, f.pool, "daybook").Config().ConnConfig
	address, err := url.Parse(postgrestest.URL(f.pool))
	livetest.Check(t, err)
	address.User = url.UserPassword(role.User, role.Password)
	db, err := sql.Open("postgres", address.String())
	livetest.Check(t, err)
	apptest.WantError(t, f.sendIn(db), "pq.", `sql.Open("pgx", url)`)
	if n := livetest.QueryValue[int](t, f.pool, "SELECT count(*) FROM daybook.streams"); n != 0 {
		t.Errorf("got %d streams, want none", n)
	}
}

func TestCommandInATransactionIsTraced(t *testing.T) {
	pool, spans := postgrestest.New(t), tracetest.NewSpanRecorder()
	provider := sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(spans))
	defer func() { _ = provider.Shutdown(context.Background()) }()
	app := daybook.New(pool, daybook.Config{Telemetry: telemetry.New(telemetry.Config{TracerProvider: provider})})
	defer app.Close()
	apptest.RegisterOrders(app)
	livetest.Check(t, app.Migrate(t.Context()))
	names := func() (names []string) {
		for _, span := range spans.Ended() {
			names = append(names, span.Name())
		}
		spans.Reset()
		return names
	}
	apptest.PlaceOrder(t, app, "plain")
	want := names()
	livetest.Check(t, (&fixture{T: t, app: app}).sendIn(stdlib.OpenDBFromPool(pool)))
	if got := names(); len(got) == 0 || !slices.Equal(got, want) {
		t.Errorf("got the spans %q, want those of App.Send: %q", got, want)
	}
}
