package programs

import (
	"context"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/projection"
)

type Registered struct {
	Customer string `privacy:"subject"`
	Email    string `privacy:"personal"`
}

var (
	customerEvents = eventstore.NewCatalog(eventstore.TypeOf[Registered]("customer.registered"))
	customerType   = aggregate.Define("customer", func(n int, _ Registered) int { return n + 1 }, customerEvents)
)

// amounts stores one number for each event, and no personal value.
func amounts[E any](events *eventstore.Catalog, amount func(context.Context) (int, error)) projection.Projection {
	return projection.Projection{
		Name: "amounts", Version: 1, Events: events, Tables: []string{"amounts"},
		Setup: func(ctx context.Context, tx pgx.Tx) error {
			_, err := tx.Exec(ctx, "CREATE TABLE amounts (cents int)")
			return err
		},
		Handlers: []projection.Handler{projection.Handle(func(ctx context.Context, tx pgx.Tx, _ projection.Event[E]) error {
			cents, err := amount(ctx)
			if err != nil {
				return err
			}
			_, err = tx.Exec(ctx, "INSERT INTO amounts VALUES ($1)", cents)
			return err
		})},
	}
}

func TestEmptyOnForgetFailsNoScript(t *testing.T) {
	t.Parallel()
	var customers *aggregate.Repository[int, Registered]
	app := daybooktest.Start(t, daybook.Config{Strict: true}, func(app *daybook.App) {
		customers = daybook.Aggregate(app, customerType)
		bonuses := amounts[Registered](customerEvents, func(context.Context) (int, error) { return 500, nil })
		bonuses.OnForget = func(context.Context, pgx.Tx, string) error { return nil }
		app.Project(bonuses)
	})
	record(t, customers, "ada", Registered{Customer: "ada", Email: "ada@example.com"})
	app.Settle(t)
	_, err := app.Forget(t.Context(), "ada", "support", "request")
	check(t, err)
	wantScriptsToPass(t, app)
}

func TestHandlerThatLoadsAConstantFailsNoScript(t *testing.T) {
	t.Parallel()
	var accounts *Accounts
	app := daybooktest.Start(t, daybook.Config{Strict: true}, func(app *daybook.App) {
		accounts = daybook.Aggregate(app, accountType)
		app.Project(amounts[Opened](accountEvents, func(ctx context.Context) (int, error) {
			tariff, err := accounts.Load(ctx, "tariff")
			return tariff.State.Cents, err
		}))
	})
	record(t, accounts, "tariff", Event(Booked{500}))
	record(t, accounts, "ada", Event(Opened{}))
	wantScriptsToPass(t, app)
}

func wantScriptsToPass(t *testing.T, app *daybooktest.App) {
	t.Helper()
	app.Settle(t)
	var cents int
	check(t, app.Pool.QueryRow(t.Context(), "SELECT sum(cents) FROM readmodels.amounts").Scan(&cents))
	if cents != 500 {
		t.Errorf("the projection has %d cents, want 500", cents)
	}
	_, err := app.Findings(t.Context()) // instead of waiting for the hourly audit
	check(t, err)
	for _, args := range []string{"check", "check --findings", "status --fail-on warning"} {
		cmd := exec.CommandContext(t.Context(), "./daybook", strings.Fields(args)...)
		cmd.Env = append(os.Environ(), "DAYBOOK_DATABASE_URL="+app.Pool.Config().ConnString())
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Errorf("daybook %s: %v\n%s", args, err, out)
		}
	}
}
