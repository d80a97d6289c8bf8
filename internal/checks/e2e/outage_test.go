package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox/commands"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/schedule"
)

// oneAttempt returns a configuration in which every worker gives up after the first failure that counts as an attempt.
func oneAttempt() daybook.Config {
	return daybook.Config{
		Logger: slog.New(slog.DiscardHandler), Commands: commands.Config{Attempts: 1},
		Projections: projection.Config{Attempts: 1}, Sagas: saga.Config{Attempts: 1},
	}
}

// failWrites makes inserts into table fail with the SQLSTATE code if the row meets condition. The returned function
// waits for three failures, and then lets the inserts succeed.
func failWrites(t *testing.T, pool *pgxpool.Pool, name, table, condition, code string) (endOutage func()) {
	livetest.Exec(t, pool, fmt.Sprintf(`
CREATE SEQUENCE %[1]s_failures;
CREATE TABLE %[1]s_mended ();
CREATE FUNCTION %[1]s() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
  IF EXISTS (SELECT FROM public.%[1]s_mended) THEN RETURN NEW; END IF;
  PERFORM nextval('public.%[1]s_failures');
  RAISE 'injected' USING ERRCODE = '%[4]s';
END $$;
CREATE TRIGGER %[1]s BEFORE INSERT ON %[2]s FOR EACH ROW WHEN (%[3]s) EXECUTE FUNCTION %[1]s()`, name, table, condition, code))
	return func() {
		t.Helper()
		livetest.Until(t, pool, name+" is retried", "SELECT last_value >= 3 FROM "+name+"_failures")
		livetest.Exec(t, pool, "INSERT INTO "+name+"_mended DEFAULT VALUES")
	}
}

func TestFullDiskUsesNoAttempts(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	testOutageUsesNoAttempts(t, "53100")
}

func TestOtherOutagesUseNoAttempts(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for _, code := range []string{"53200", "53300", "25006", "57P01", "58030", "08006"} {
		t.Run(code, func(t *testing.T) {
			t.Parallel()
			testOutageUsesNoAttempts(t, code)
		})
	}
}

// testOutageUsesNoAttempts makes some inserts fail with the SQLSTATE code, and checks that no worker counts the
// failures as attempts. Other statements keep working, as they do on a full disk until their table needs a new page.
func testOutageUsesNoAttempts(t *testing.T, code string) {
	app := daybooktest.Start(t, oneAttempt(), func(app *daybook.App) {
		apptest.RegisterShop(app)
		app.Project(projection.Projection{Name: "sender", Version: 1, ForeignTables: true, Effects: projection.FromBeginning, Events: apptest.Events, Handlers: []projection.Handler{
			projection.Handle(func(ctx context.Context, _ pgx.Tx, e projection.Event[apptest.Placed]) error {
				_, err := app.Send(ctx, "of-handler", apptest.Ship{}, bus.WithKey(e.Stream.ID))
				return err
			}),
		}})
		app.Schedule(schedule.Job{Name: "job", Cron: "* * * * * *", Missed: schedule.Once, Attempts: 1, Run: func(ctx context.Context, _ schedule.Firing) error {
			_, err := app.Send(ctx, "of-job", apptest.Ship{})
			return err
		}})
	})
	fail := func(name, condition string) func() {
		return failWrites(t, app.Pool, name, "daybook.events", condition, code)
	}
	instanceCode := code
	if code == "57014" { // a consumer's lock_timeout is shorter than its statement_timeout, so a lock wait fails with 55P03
		instanceCode = "55P03"
	}
	endOutages := []func(){
		fail("command", "NEW.type = 'order.placed'"),
		failWrites(t, app.Pool, "instance", "daybook.sagas", "true", instanceCode),
		fail("step", "NEW.stream_id = 'order-1' AND NEW.type = 'order.shipped'"),
		fail("handler", "NEW.stream_id = 'order-of-handler'"),
		fail("job", "NEW.stream_id = 'order-of-job'"),
	}
	if _, err := app.Send(t.Context(), "2", apptest.Place{Cents: 500}); !errors.Is(err, eventstore.ErrUnavailable) {
		t.Errorf("a synchronous command returned %v, want ErrUnavailable", err)
	}
	_, err := app.Enqueue(t.Context(), "1", apptest.Place{Cents: 500})
	livetest.Check(t, err)
	for _, endOutage := range endOutages {
		endOutage()
	}

	livetest.Until(t, app.Pool, "all work is done", `
SELECT count(DISTINCT stream_id) = 3 AND NOT EXISTS (SELECT FROM daybook.sagas WHERE ended_at IS NULL)
  FROM daybook.events WHERE type = 'order.shipped'`)
	failures := livetest.QueryColumn[string](t, app.Pool, `
SELECT 'dead letter of ' || consumer FROM daybook.letters UNION ALL
SELECT 'command ' || type FROM daybook.operations WHERE state = 'failed' UNION ALL
SELECT 'job ' || job FROM daybook.schedule_firings WHERE failures > 0`)
	if len(failures) > 0 {
		t.Errorf("attempts were used: %q", failures)
	}
}

func TestErrorsOfOtherDatabasesUseAttempts(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type Charge struct{}
	var app *daybooktest.App
	otherDatabaseErr := &pgconn.PgError{Code: "53100", Message: "the disk of another database is full"}
	app = daybooktest.Start(t, oneAttempt(), func(a *daybook.App) {
		daybook.Handle(a, "charge", func(ctx context.Context, id string, _ Charge) (_ bus.Reply, err error) {
			if err = otherDatabaseErr; id != "elsewhere" {
				_, err = app.Pool.Exec(ctx, "INSERT INTO "+id+" DEFAULT VALUES")
			}
			return bus.Reply{}, err
		}, bus.WithoutKey())
		a.Schedule(schedule.Job{Name: "job", Cron: "* * * * * *", Missed: schedule.Once, Attempts: 1, Run: func(context.Context, schedule.Firing) error { return otherDatabaseErr }})
	})
	enqueue := func(id string) func() bus.Operation {
		operation, err := app.Enqueue(t.Context(), id, Charge{})
		livetest.Check(t, err)
		return func() (last bus.Operation) {
			ctx, cancel := context.WithTimeout(t.Context(), livetest.Timeout)
			defer cancel()
			for last, err = range app.Queue().Watch(ctx, "", operation) {
				livetest.Check(t, err)
			}
			return last
		}
	}
	for _, id := range []string{"elsewhere", "no_such_table"} {
		if o := enqueue(id)(); o.Code != commands.CodeExhausted {
			t.Errorf("%s: got operation %+v, want its attempts exhausted", id, o)
		}
	}
	livetest.Until(t, app.Pool, "the job fails", "SELECT EXISTS (SELECT FROM daybook.schedule_firings WHERE state = 'failed')")

	// The same error from the handler's own pool counts as an outage if the store cannot write either.
	livetest.Exec(t, app.Pool, "CREATE TABLE charges ()")
	endStoreOutage := failWrites(t, app.Pool, "store", "daybook.operations", "NEW.type <> 'charge'", "53100")
	failWrites(t, app.Pool, "charge", "charges", "true", "53100")
	awaitResult := enqueue("charges")
	livetest.Until(t, app.Pool, "the handler fails", "SELECT is_called FROM charge_failures")
	livetest.Exec(t, app.Pool, "INSERT INTO charge_mended DEFAULT VALUES")
	endStoreOutage()
	if o := awaitResult(); o.State != bus.OperationDone {
		t.Errorf("got operation %+v, want it done", o)
	}
}
