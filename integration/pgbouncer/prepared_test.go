//go:build unix

package pgbouncer

import (
	"context"
	"log/slog"
	"strconv"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/projection"
)

// adapter makes the configuration of a pool suit a pooler.
type adapter func(context.Context, *pgxpool.Config) (pooler bool, err error)

func unadapted(context.Context, *pgxpool.Config) (bool, error) { return true, nil }

func (adapt adapter) connect(t *testing.T, url string) *pgxpool.Pool {
	t.Helper()
	cfg, err := pgxpool.ParseConfig(url)
	check(t, err)
	if pooler, err := adapt(t.Context(), cfg); !pooler || err != nil {
		t.Fatalf("got %t, %v, want a pooler", pooler, err)
	}
	return livetest.Connect(t, cfg)
}

// administer runs commands in PgBouncer's admin console.
func administer(t *testing.T, url string, commands ...string) {
	t.Helper()
	conn, err := pgx.Connect(t.Context(), strings.TrimSuffix(url, "app")+"pgbouncer")
	check(t, err)
	defer conn.Close(t.Context())
	for _, command := range commands {
		check(t, conn.PgConn().Exec(t.Context(), command).Close())
	}
}

// isPrepared reports whether any server connection has a prepared statement that contains text.
func isPrepared(t *testing.T, url, text string) (found bool) {
	t.Helper()
	const sql = "SELECT EXISTS (SELECT FROM pg_prepared_statements WHERE strpos(statement, $1) > 0)"
	conn, err := pgx.Connect(t.Context(), url)
	check(t, err)
	defer conn.Close(t.Context())
	for i := 0; i < poolSize && !found; i++ { // the server connections take turns
		check(t, conn.QueryRow(t.Context(), sql, pgx.QueryExecModeExec, text).Scan(&found))
	}
	return found
}

func wantRemedy(t *testing.T, err error, log *livetest.LogBuffer, remedy string) {
	t.Helper()
	if err == nil || strings.Count(log.String(), remedy) != 1 {
		t.Errorf("got %v, want an error, and a log that says %q once:\n%s", err, remedy, log.String())
	}
}

func TestAppPreparesOrLogsTheRemedy(t *testing.T) {
	for name, c := range map[string]struct {
		serve              func(*testing.T) string
		adapt              adapter
		declared, prepared bool
	}{
		"detected":    {serve: servePrepared, adapt: postgres.DetectPooler, prepared: true},
		"declared":    {serve: servePrepared, adapt: unadapted, declared: true, prepared: true},
		"adapted":     {serve: servePrepared, adapt: postgres.AdaptToPooler},
		"plain pool":  {serve: servePrepared, adapt: unadapted},
		"unsupported": {serve: serveUnprepared, adapt: postgres.DetectPooler},
	} {
		t.Run(name, func(t *testing.T) {
			url := c.serve(t)
			pool, view := c.adapt.connect(t, url), scaledView("totals", 1, false)
			var log livetest.LogBuffer
			app := daybook.New(pool, daybook.Config{Logger: log.Logger(), Store: postgres.Config{TransactionPooler: c.declared}})
			defer app.Close()
			app.Project(view)
			check(t, app.Migrate(t.Context()))
			store, err := app.Open(t.Context())
			check(t, err)
			token := service{T: t, store: livetest.Engine(store)}.mustAppend("account", "a", deposited{10})
			check(t, app.Run(t.Context(), func(ctx context.Context) error {
				_, err := view.Get(ctx, pool, "a", projection.AtLeast(token), projection.Within(timeout))
				return err
			}))
			for what, text := range map[string]string{"checkpoints": "commit_batch", "reads of the log": "daybook.safe"} {
				if got := isPrepared(t, url, text); got != c.prepared {
					t.Errorf("%s are prepared: %t, want %t", what, got, c.prepared)
				}
			}
			if logged := strings.Contains(log.String(), "max_prepared_statements"); logged == c.prepared {
				t.Errorf("the log has the remedy: %t, want %t:\n%s", logged, !c.prepared, log.String())
			}
		})
	}
}

func TestUnsupportedPreparedStatementsNameTheRemedy(t *testing.T) {
	url := serveUnprepared(t)
	defer administer(t, url, "RECONNECT", "WAIT_CLOSE") // the mistake leaves statements behind
	check(t, postgres.Migrate(t.Context(), adapter(postgres.AdaptToPooler).connect(t, url), postgres.MigrateConfig{}))
	pool := adapter(unadapted).connect(t, url)
	for name, open := range map[string]func(*slog.Logger) error{
		"App": func(log *slog.Logger) error {
			app := daybook.New(pool, daybook.Config{Logger: log, Store: postgres.Config{TransactionPooler: true}})
			defer app.Close()
			_, err := app.Open(t.Context())
			return err
		},
		"store": func(log *slog.Logger) error {
			store, err := pgstore.New(t.Context(), pool, pgstore.Config{Logger: log, TransactionPooler: true})
			if err == nil {
				store.Close()
			}
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			var err error
			var log *livetest.LogBuffer
			for i := 0; i <= poolSize && err == nil; i++ { // until two clients have met on a server connection
				log = new(livetest.LogBuffer)
				err = open(log.Logger())
			}
			wantRemedy(t, err, log, "max_prepared_statements")
		})
	}
}

func TestChangedResultTypeNamesTheRemedy(t *testing.T) {
	url := servePrepared(t)
	pool := adapter(postgres.DetectPooler).connect(t, url)
	check(t, postgres.Migrate(t.Context(), pool, postgres.MigrateConfig{}))
	readNotes := func(ctx context.Context, tx pgx.Tx, _ []eventstore.RecordedEvent) error {
		_, err := tx.Exec(ctx, "SELECT * FROM notes LIMIT $1", 1)
		return err
	}
	var log livetest.LogBuffer
	// Each run has new connections, so the test also shows that a restart of the program does not help.
	run := func() error {
		store, err := pgstore.New(t.Context(), pool, pgstore.Config{TransactionPooler: true, Inline: livetest.InlineFunc(readNotes), Logger: log.Logger()})
		check(t, err)
		defer store.Close()
		_, err = service{T: t, store: store}.append("account", "a", deposited{1})
		return err
	}
	administer(t, url, "SET default_pool_size = 1", "RECONNECT", "WAIT_CLOSE") // every run must meet the same statement
	defer administer(t, url, "SET default_pool_size = "+strconv.Itoa(poolSize))
	livetest.Exec(t, pool, "CREATE TABLE notes (id int)")
	check(t, run())
	livetest.Exec(t, pool, "ALTER TABLE notes ADD body text")
	wantRemedy(t, run(), &log, "RECONNECT")
	administer(t, url, "RECONNECT", "WAIT_CLOSE")
	check(t, run())
}

// Both versions have the same names and handler SQL, but neither gets the statements that PgBouncer keeps for the other.
func TestSwitchToOtherColumnTypes(t *testing.T) {
	url := servePrepared(t)
	pool := adapter(postgres.DetectPooler).connect(t, url)
	runVersion(t, pool, 1, "bigint", int64(3))
	runVersion(t, pool, 2, "float8", 2.5)
}

// runVersion stores value through a view and a handler, and reads it back. It repeats that on many server connections.
func runVersion[T comparable](t *testing.T, pool *pgxpool.Pool, version int, columnType string, value T) {
	type row struct{ Value T }
	view := projection.View[string, row]{Name: "latest", Version: version, Events: events, Folds: []projection.Fold[string, row]{
		projection.On(projection.ByStream, func(row, projection.Event[deposited]) row { return row{value} }),
	}}
	entries := projection.Projection{
		Name: "entries", Version: version, Effects: projection.FromBeginning, Events: events, Tables: []string{"entries"},
		Setup: func(ctx context.Context, tx pgx.Tx) error {
			_, err := tx.Exec(ctx, "CREATE TABLE entries (value "+columnType+")")
			return err
		},
		Handlers: []projection.Handler{projection.Handle(func(ctx context.Context, tx pgx.Tx, _ projection.Event[deposited]) error {
			var got T
			err := tx.QueryRow(ctx, "INSERT INTO entries VALUES ($1) RETURNING value", value).Scan(&got)
			if ctx.Err() == nil && got != value {
				t.Errorf("the handler of version %d stored %v (%v), want %v", version, got, err, value)
			}
			return err
		})},
	}
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	app := daybook.New(pool, daybook.Config{})
	app.Project(view, entries)
	check(t, app.Migrate(ctx))
	store, err := app.Open(ctx)
	check(t, err)
	stop := livetest.Start(t, func(ctx context.Context) error { return app.Run(ctx) })
	defer stop()
	livetest.Until(t, pool, "the switches", "SELECT count(*) = 2 FROM daybook.projection_versions WHERE role = 'active' AND version = $1", version)
	for range poolSize {
		token := service{T: t, store: livetest.Engine(store)}.mustAppend("account", "a", deposited{10})
		check(t, projection.NewWaiter(pool, projection.WaiterConfig{}).WaitFor(ctx, token, view, entries))
		if got, err := view.Get(ctx, pool, "a"); err != nil || got.Value != value {
			t.Fatalf("version %d has %v (%v), want %v", version, got, err, value)
		}
		if page, err := view.Find(ctx, pool, projection.Query{Where: map[string]any{"value": value}}); err != nil || len(page.Rows) != 1 {
			t.Fatalf("version %d finds %+v (%v), want one row", version, page, err)
		}
	}
}
