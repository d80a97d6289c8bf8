package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/report"
	"github.com/daybook-go/daybook/saga/schedule"
)

// awaitStatus repeats load until the status satisfies done.
func awaitStatus(t *testing.T, pool *pgxpool.Pool, load func(), done func(overview.Reading) bool) (r overview.Reading) {
	t.Helper()
	pace := time.NewTicker(500 * time.Millisecond) // a reading takes thirty statements
	defer pace.Stop()
	livetest.Eventually(t, "the status is as expected", func() bool {
		load()
		<-pace.C
		var err error
		r, err = overview.Read(t.Context(), pool, pgsql.DefaultSchema)
		livetest.Check(t, err)
		return done(r)
	}, func() string { return problemLines(r.Problems) })
	return r
}

func problemLines(problems []overview.Problem) (lines string) {
	for _, p := range problems {
		lines += fmt.Sprintln(p.Severity, p.Summary, p.Remedy, p.Explains)
	}
	return lines
}

// onlyProblemHas is true if one problem needs attention, and its line has all parts.
func onlyProblemHas(parts ...string) func(overview.Reading) bool {
	return func(r overview.Reading) bool {
		lacks := func(part string) bool { return !strings.Contains(problemLines(r.Attention()), part) }
		return len(r.Attention()) == 1 && !slices.ContainsFunc(parts, lacks)
	}
}

func needsNoAttention(r overview.Reading) bool { return len(r.Attention()) == 0 }

func TestStatusNamesTheEventTypeThatARollbackLacks(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	ctx := t.Context()
	pool := pgtest.New(t)
	release := func(events *eventstore.Catalog, roles ...daybook.Role) *daybook.App {
		return apptest.Start(t, apptest.New(t, pool, func(app *daybook.App) {
			orders := daybook.Aggregate(app, aggregate.Define("order", apptest.Order.Evolve, events))
			daybook.Command(app, "order.place", orders, apptest.Place.Decide)
			daybook.Command(app, "order.pay", orders, apptest.Pay.Decide)
		}, roles...))
	}
	older := release(eventstore.NewCatalog(eventstore.TypeOf[apptest.Placed]("order.placed")))
	_, err := release(apptest.Events, daybook.API).Send(ctx, "1", apptest.Pay{})
	livetest.Check(t, err)

	_, err = older.Enqueue(ctx, "1", apptest.Place{Cents: 1})
	livetest.Check(t, err)
	age := func() {
		livetest.Exec(t, pool, "UPDATE daybook.queued_commands SET recorded_at = now() - interval '1 minute'")
	}
	const cause = "The running code does not know the stored event type order.paid."
	awaitStatus(t, pool, age, onlyProblemHas(cause, "1 command of type order.place cannot run", "deploy the newer release again"))

	send := func() { _, _ = older.Send(ctx, "1", apptest.Pay{}) }
	r := awaitStatus(t, pool, send, onlyProblemHas(cause, "command type order.pay has failed"))
	t.Log(problemLines(r.Problems))
}

func TestStatusNamesTheSagaThatADeploymentLacks(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	livetest.Check(t, apptest.New(t, pool, apptest.RegisterShop).Migrate(t.Context()))
	app := apptest.Start(t, apptest.New(t, pool, apptest.WithSagas()))
	apptest.PlaceOrder(t, app, "1")
	livetest.Exec(t, pool, "UPDATE daybook.consumers SET since = now() - interval '1 hour'")
	livetest.Exec(t, pool, "UPDATE daybook.segments SET expires_at = now() - interval '1 hour' WHERE consumer LIKE 'saga-%'")
	r := awaitStatus(t, pool, func() {}, onlyProblemHas("No running process registers saga checkout,", "`daybook saga retire checkout --reason WHY`"))
	t.Log(problemLines(r.Problems))

	apptest.Start(t, apptest.New(t, pool, apptest.RegisterShop))
	awaitStatus(t, pool, func() {}, needsNoAttention)
}

type enrol struct{ Slowly bool }

func newEnrolments(t *testing.T, pool *pgxpool.Pool, cfg daybook.Config) *daybook.App {
	app := daybook.New(pool, cfg)
	t.Cleanup(app.Close)
	customers := daybook.Aggregate(app, CustomerType)
	daybook.Handle(app, "customer.enrol", func(ctx context.Context, id string, c enrol) (bus.Reply, error) {
		_, err := customers.Handle(ctx, id, func(Customer) ([]Registered, error) {
			if c.Slowly {
				<-ctx.Done()
			}
			return []Registered{{Customer: id, Email: "ada@example.com"}}, nil
		})
		return bus.Reply{}, err
	})
	apptest.RegisterOrders(app)
	app.Sagas(apptest.Checkout)
	return app
}

func TestStatusNamesAChangedPassword(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	_, owner := livetest.Server(t) // it asks for passwords
	var log livetest.LogBuffer
	cfg := configWithKeyset(t)
	cfg.Logger = log.Logger()
	livetest.Check(t, newEnrolments(t, owner, cfg).Migrate(t.Context()))
	pool := livetest.RuntimeRole(t, owner, pgsql.DefaultSchema)
	app := newEnrolments(t, pool, cfg)
	livetest.Start(t, func(ctx context.Context) error { return app.Run(ctx) })
	apptest.PlaceOrder(t, app, "1")
	livetest.Check(t, apptest.WaitIdle(t, app))

	login := pool.Config().ConnConfig
	livetest.Exec(t, owner, "ALTER ROLE "+pgsql.Quote(login.User)+" PASSWORD 'rotated'")
	pool.Reset()
	var n int
	load := func() {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		n++
		_, _ = app.Send(ctx, fmt.Sprint(n), enrol{})
		_, _ = app.Enqueue(ctx, fmt.Sprint("queued", n), enrol{})
	}
	r := awaitStatus(t, owner, load, onlyProblemHas("critical The database refuses the login of role "+login.User, "current password", "customer.enrol"))
	t.Log(problemLines(r.Problems))

	livetest.Exec(t, owner, "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = $1", login.User)
	livetest.Eventually(t, "the log blames the database", func() bool { return strings.Contains(log.String(), `waits for the database" task=erasure`) }, log.String)
	livetest.Exec(t, owner, "UPDATE daybook.consumers SET since = now() - interval '1 hour'")
	livetest.Exec(t, owner, "UPDATE daybook.segments SET expires_at = now() - interval '1 hour'; UPDATE daybook.processes SET expires_at = now()")
	awaitStatus(t, owner, func() {}, onlyProblemHas("The database refuses the login"))
}

func TestTimeoutWithAPersonalFieldDoesNotBlameTheKeys(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	cfg := configWithKeyset(t)
	cfg.Commands.Timeout = time.Second
	cfg.Commands.Attempts = 1
	app := apptest.Start(t, newEnrolments(t, pool, cfg))
	send := func() {
		ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
		defer cancel()
		_, _ = app.Send(ctx, "ada", enrol{Slowly: true})
	}
	r := awaitStatus(t, pool, send, func(r overview.Reading) bool {
		return slices.ContainsFunc(r.Results, func(r overview.Result) bool { return r.Kind == report.CommandWork && r.LastError != nil })
	})
	for _, result := range r.Results {
		if f := result.LastError; f != nil && f.Cause != report.TooSlow {
			t.Errorf("%s: got %+v, want a timeout", result.Name, f)
		}
	}

	_, err := app.Enqueue(t.Context(), "bob", enrol{Slowly: true})
	livetest.Check(t, err)
	livetest.Until(t, pool, "the queued command has timed out", "SELECT EXISTS (SELECT FROM daybook.failed_commands)")
}

func TestFailedJobOfASuspendedTenantNeedsNoAttention(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	app := daybooktest.StartAt(t, time.Now(), daybook.Config{Tenants: true}, func(app *daybook.App) {
		app.Schedule(schedule.Job{Name: "report", Cron: "0 * * * *", Missed: schedule.Once, EveryTenant: true, Run: func(context.Context, schedule.Firing) error {
			return bus.Permanent(errors.New("no address"))
		}})
	})
	apptest.AddTenant(t, app.App, "acme")
	app.Advance(t, time.Hour)
	failed := onlyProblemHas("The last run of schedule report failed")
	awaitStatus(t, app.Pool, func() {}, failed)
	livetest.Check(t, app.Tenants().Suspend(t.Context(), "acme", "ann", "unpaid"))
	awaitStatus(t, app.Pool, func() {}, needsNoAttention)
	livetest.Check(t, app.Tenants().Resume(t.Context(), "acme", "ann", "paid"))
	awaitStatus(t, app.Pool, func() {}, failed)
}
