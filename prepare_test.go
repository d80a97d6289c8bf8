package daybook_test

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/internal/app/instrument/appview"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/projection"
)

func registerStatus(app *daybook.App) {
	apptest.RegisterOrders(app)
	app.Project(apptest.OrderStatus)
}

// startCost counts statements and their sessions, apart from those that only a slow machine causes.
type startCost struct {
	mu         sync.Mutex
	sessions   map[*pgx.Conn]bool
	statements int
}

func (c *startCost) count(conn *pgx.Conn, statements int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !pgsql.IsProbe(conn) {
		c.sessions[conn] = true
		c.statements += statements
	}
}

func (c *startCost) TraceQueryStart(ctx context.Context, conn *pgx.Conn, data pgx.TraceQueryStartData) context.Context {
	if !strings.Contains(data.SQL, "holds a lock on") { // see pgsql.WatchDDL
		c.count(conn, 1)
	}
	return ctx
}

func (c *startCost) TraceBatchStart(ctx context.Context, conn *pgx.Conn, data pgx.TraceBatchStartData) context.Context {
	c.count(conn, data.Batch.Len())
	return ctx
}

func (*startCost) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData)     {}
func (*startCost) TraceBatchQuery(context.Context, *pgx.Conn, pgx.TraceBatchQueryData) {}
func (*startCost) TraceBatchEnd(context.Context, *pgx.Conn, pgx.TraceBatchEndData)     {}

func TestCostOfAStartOnAnEmptyStore(t *testing.T) {
	t.Parallel()
	prepare := func(app *daybook.App, ctx context.Context) error { return appview.Of(app).Prepare(ctx) }
	for name, c := range map[string]struct {
		migrate              func(*daybook.App, context.Context) error
		sessions, statements int
	}{
		"program":  {(*daybook.App).Migrate, 5, 210},
		"test kit": {prepare, 2, 165},
	} {
		t.Run(name, func(t *testing.T) {
			cost := &startCost{sessions: map[*pgx.Conn]bool{}}
			cfg := pgtest.New(t, pgtest.WithMaxConns(1)).Config()
			cfg.ConnConfig.Tracer = cost
			app := daybook.New(livetest.Connect(t, cfg), daybook.Config{})
			defer app.Close()
			registerStatus(app)
			if err := c.migrate(app, t.Context()); err != nil {
				t.Fatal(err)
			}
			if _, err := app.Open(t.Context()); err != nil {
				t.Fatal(err)
			}
			cost.mu.Lock()
			defer cost.mu.Unlock()
			if len(cost.sessions) > c.sessions || cost.statements > c.statements {
				t.Errorf("%d sessions and %d statements, want at most %d and %d", len(cost.sessions), cost.statements, c.sessions, c.statements)
			}
		})
	}
}

func TestCloseEndsThePreparedConnection(t *testing.T) {
	t.Parallel()
	pool, conns := apptest.CountConns(t, pgtest.New(t))
	app := daybook.New(pool, daybook.Config{})
	if err := appview.Of(app).Prepare(t.Context()); err != nil {
		t.Fatal(err)
	}
	app.Close()
	pool.Close()
	livetest.Eventually(t, "all connections are closed", func() bool {
		open, _ := conns.Add(0)
		return open == 0
	})
}

func TestKitIsolatesTests(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"first", "second"} {
		t.Run(name, func(t *testing.T) {
			app := daybooktest.Start(t, daybook.Config{}, registerStatus)
			for trace, sql := range map[string]string{
				"an event":                  `EXISTS (SELECT FROM daybook.events)`,
				"a row of a view":           `EXISTS (SELECT FROM readmodels.order_status)`,
				"a table":                   `to_regclass('public.own') IS NOT NULL`,
				"a setting of the database": `current_setting('own.of_database', true) IS NOT NULL`,
				"a setting of a session":    `current_setting('own.of_session', true) IS NOT NULL`,
			} {
				if livetest.QueryValue[bool](t, app.Pool, "SELECT "+sql) {
					t.Errorf("the test sees %s", trace)
				}
			}
			apptest.PlaceOrder(t, app.App, "1")
			app.Settle(t)
			livetest.Exec(t, app.Pool, `CREATE TABLE public.own (); SET own.of_session = 1`)
			livetest.Exec(t, app.Pool, `ALTER DATABASE `+pgsql.Quote(app.Pool.Config().ConnConfig.Database)+` SET own.of_database = 1`)
		})
	}
}

func TestSettingsOfASetupDoNotReachTheStart(t *testing.T) {
	t.Parallel()
	var migrated bool
	pool := pgtest.New(t, pgtest.WithPoolConfig(func(cfg *pgxpool.Config) {
		cfg.PrepareConn = func(_ context.Context, conn *pgx.Conn) (bool, error) {
			if conn.PgConn().ParameterStatus("application_name") == "setup" && migrated {
				return false, errors.New("the session of the Setup is still in use")
			}
			return true, nil
		}
	}))
	app := daybook.New(pool, daybook.Config{})
	defer app.Close()
	apptest.RegisterOrders(app)
	app.Project(projection.Projection{
		Name: "own", Version: 1, ForeignTables: true, Events: apptest.Events,
		Setup: func(ctx context.Context, tx pgx.Tx) error {
			_, err := tx.Exec(ctx, "SET application_name = setup")
			return err
		},
		Handlers: []projection.Handler{
			projection.Handle(func(context.Context, pgx.Tx, projection.Event[apptest.Placed]) error { return nil }),
		},
	})
	if err := appview.Of(app).Prepare(t.Context()); err != nil {
		t.Fatal(err)
	}
	migrated = true
	if _, err := app.Open(t.Context()); err != nil {
		t.Fatal(err)
	}
}
