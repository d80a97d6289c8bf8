package e2e_test

import (
	"context"
	"errors"
	"strconv"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox/commands"
	"github.com/daybook-go/daybook/projection"
)

func TestStoreTimeoutsUseNoAttempts(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	t.Run("statement_timeout", func(t *testing.T) {
		t.Parallel()
		testOutageUsesNoAttempts(t, "57014")
	})
	t.Run("lock_timeout", func(t *testing.T) {
		testscale.Long(t)
		t.Parallel()
		testOutageUsesNoAttempts(t, "55P03")
	})
}

func TestQueuedCommandSucceedsAfterLockIsReleased(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for name, lock := range map[string]string{
		"table": "LOCK TABLE daybook.events IN SHARE MODE",
		"row":   "SELECT FROM daybook.streams FOR UPDATE",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cfg := oneAttempt()
			cfg.Commands.Timeout = 5 * time.Second // long enough for the last attempt, even on a slow machine
			app := daybooktest.Start(t, cfg, apptest.RegisterShop)
			_, err := app.Send(t.Context(), "1", apptest.Ship{})
			livetest.Check(t, err)
			tx, err := app.Pool.Begin(t.Context())
			livetest.Check(t, err)
			defer tx.Rollback(context.WithoutCancel(t.Context()))
			livetest.Exec(t, tx, lock)

			operation, err := app.Enqueue(t.Context(), "1", apptest.Place{Cents: 500})
			livetest.Check(t, err)
			livetest.Until(t, app.Pool, "the command has ended, or waits in a later attempt", `
SELECT EXISTS (SELECT FROM daybook.operations WHERE state = 'failed') OR EXISTS (
  SELECT FROM pg_stat_activity, daybook.operations o
   WHERE datname = current_database() AND wait_event_type = 'Lock' AND query_start > o.started_at + interval '5 s')`)
			livetest.Check(t, tx.Rollback(t.Context()))
			if o := awaitOperation(t, app, operation); o.State != bus.OperationDone {
				t.Errorf("got operation %+v, want it done", o)
			}
		})
	}
}

// Every connection has a short timeout. The test locks tables that the workers need for longer than that timeout.
func TestWorkersRetryAfterLockTimeouts(t *testing.T) {
	testscale.Long(t)
	for _, setting := range []string{"statement_timeout", "lock_timeout"} {
		t.Run(setting, func(t *testing.T) {
			t.Parallel()
			app := daybooktest.Start(t, oneAttempt(), apptest.RegisterShop)
			holder, err := pgx.ConnectConfig(t.Context(), app.Pool.Config().ConnConfig)
			livetest.Check(t, err)
			defer holder.Close(context.WithoutCancel(t.Context()))
			livetest.Exec(t, holder, "ALTER DATABASE "+pgx.Identifier{holder.Config().Database}.Sanitize()+" SET "+setting+" = '200ms'")
			livetest.Exec(t, holder, `SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity
 WHERE datname = current_database() AND backend_type = 'client backend' AND pid <> pg_backend_pid()`)
			app.Pool.Reset()

			for i, lock := range []string{"events IN SHARE MODE", "sagas"} {
				id := strconv.Itoa(i)
				livetest.Exec(t, holder, "BEGIN; LOCK TABLE daybook."+lock)
				livetest.Eventually(t, "the command is accepted", func() bool {
					_, err := app.Enqueue(t.Context(), id, apptest.Place{Cents: 500}, bus.WithKey(id))
					if err != nil && !errors.Is(err, eventstore.ErrUnavailable) {
						t.Fatal(err)
					}
					return err == nil
				})
				livetest.Exec(t, holder, "SELECT pg_sleep(8); COMMIT")
			}
			livetest.Until(t, holder, "both orders are shipped, or an attempt was used", `
SELECT count(*) = 2 OR EXISTS (SELECT FROM daybook.letters) OR EXISTS (SELECT FROM daybook.operations WHERE state = 'failed')
  FROM daybook.events WHERE type = 'order.shipped'`)
			failures := livetest.QueryColumn[string](t, holder, `
SELECT 'dead letter of ' || consumer FROM daybook.letters UNION ALL
SELECT type || ': ' || reason FROM daybook.operations WHERE state = 'failed'`)
			if len(failures) > 0 {
				t.Errorf("attempts were used: %q", failures)
			}
		})
	}
}

func TestSlowInlineProjectionFailsItsCommand(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for code, sql := range map[string]string{
		commands.CodeTimeout:   "SELECT pg_sleep(60)",
		commands.CodeExhausted: "SET LOCAL statement_timeout = 1; SELECT pg_sleep(60)",
	} {
		t.Run(code, func(t *testing.T) {
			t.Parallel()
			cfg := oneAttempt()
			if code == commands.CodeTimeout {
				cfg.Commands.Timeout = 500 * time.Millisecond
			}
			slow := whilePlacing(func(ctx context.Context, tx pgx.Tx, _ projection.Event[apptest.Placed]) error {
				_, err := tx.Exec(ctx, sql)
				return err
			})
			app := daybooktest.Start(t, cfg, func(app *daybook.App) {
				apptest.RegisterShop(app)
				app.Project(slow)
			})
			operation, err := app.Enqueue(t.Context(), "1", apptest.Place{Cents: 500})
			livetest.Check(t, err)
			if o := awaitOperation(t, app, operation); o.Code != code {
				t.Errorf("got operation %+v, want code %s", o, code)
			}
		})
	}
}

// awaitOperation waits for an operation to finish and returns its final state.
func awaitOperation(t *testing.T, app *daybooktest.App, id uuid.UUID) (last bus.Operation) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), livetest.Timeout)
	defer cancel()
	for o, err := range app.Queue().Watch(ctx, "", id) {
		livetest.Check(t, err)
		last = o
	}
	return last
}

// whilePlacing returns an inline projection that runs f in the transaction of each append that places an order.
func whilePlacing(f func(context.Context, pgx.Tx, projection.Event[apptest.Placed]) error) projection.Projection {
	return projection.Projection{
		Name: "while_placing", Version: 1, Inline: true, ForeignTables: true, Events: apptest.Events,
		Handlers: []projection.Handler{projection.Handle(f)},
	}
}
