package e2e_test

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/command/ability"
	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/telemetry"
)

// shopChoices are the choices of a program that can cost it a speed-up.
type shopChoices struct {
	daybook.Config
	pool       *pgxpool.Config
	view       projection.Definition
	saga       saga.Definition
	subscribes bool
}

func defaultChoices(pool *pgxpool.Pool) shopChoices {
	return shopChoices{Config: daybook.Config{MaxConns: 8}, pool: pool.Config(), view: apptest.OrderStatus, saga: apptest.Checkout}
}

// open returns a migrated and open App, and its log.
func (c shopChoices) open(t *testing.T) (*daybook.App, *livetest.LogBuffer) {
	t.Helper()
	log := new(livetest.LogBuffer)
	c.Logger = log.Logger()
	app := daybook.New(livetest.Connect(t, c.pool.Copy()), c.Config)
	t.Cleanup(app.Close)
	apptest.RegisterOrders(app)
	app.Project(c.view)
	app.Sagas(c.saga)
	broker := gochannel.NewGoChannel(gochannel.Config{}, nil)
	app.Publish("orders", broker)
	if c.subscribes {
		app.Subscribe(broker, outbox.SubscriptionConfig{Topic: "orders"})
	}
	livetest.Check(t, app.Migrate(t.Context()))
	_, err := app.Open(t.Context())
	livetest.Check(t, err)
	return app, log
}

// wantSpeedupLines checks that the log has one line for each speed-up in want, with the given text, and none for another.
func wantSpeedupLines(t *testing.T, log *livetest.LogBuffer, want map[ability.Speedup]string) {
	t.Helper()
	unquoted := strings.NewReplacer(`"`, "", `\`, "").Replace(log.String())
	lines := slices.DeleteFunc(strings.Split(unquoted, "\n"), func(line string) bool { return !strings.Contains(line, "a speed-up is off") })
	if len(lines) != len(want) {
		t.Errorf("got %d lines, want %d: %q", len(lines), len(want), lines)
	}
	for speedup, text := range want {
		pattern := regexp.MustCompile(fmt.Sprintf(`level=INFO .* speedup=%s .*%s.* remedy=\w`, speedup, text))
		if !slices.ContainsFunc(lines, pattern.MatchString) {
			t.Errorf("no line matches %s: %q", pattern, lines)
		}
	}
}

func auditCommands(next bus.Handler) bus.Handler { return next }

func traceNothing(ctx context.Context, _ *bus.Command) (context.Context, func(error)) {
	return ctx, func(error) {}
}

func orderHandlers(version int, inline bool) projection.Definition {
	return projection.Projection{Name: "orders", Version: version, ForeignTables: true, Effects: projection.FromBeginning, Inline: inline, Events: apptest.Events, Handlers: []projection.Handler{
		projection.Handle(func(context.Context, pgx.Tx, projection.Event[apptest.Placed]) error { return nil }),
	}}
}

type payerState struct {
	Order string `privacy:"subject"`
	Phone string `privacy:"personal"`
}

func payerSaga(step saga.Step[payerState]) saga.Definition {
	step.Name = "pay"
	step.NothingToUndo = "test"
	return saga.Define(saga.Process[payerState]{
		Name: "checkout", Version: 1, Events: apptest.Events,
		Start:     saga.StartOn(func(e saga.Event[apptest.Placed]) payerState { return payerState{Order: e.Stream.ID} }),
		Steps:     []saga.Step[payerState]{step},
		Completed: saga.Send(func(s payerState) (string, apptest.Ship) { return s.Order, apptest.Ship{} }),
	})
}

func TestSpeedupThatIsOffIsLoggedUntilItsRemedyIsFollowed(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type lines = map[ability.Speedup]string
	keys := configWithKeyset(t).Privacy
	for name, tc := range map[string]struct {
		choose, remedy func(*shopChoices)
		want           lines
	}{
		"inline handlers": {
			choose: func(c *shopChoices) { c.view = orderHandlers(1, true) },
			want:   lines{ability.SharedCommits: "projection orders .*is inline", ability.LocalSteps: "projection orders .*is inline"},
			remedy: func(c *shopChoices) {
				view := apptest.OrderStatus
				view.Inline = true
				c.view = view
				c.Accept = []string{"inline-projection-unregistered:orders"}
			},
		},
		"several causes in the store": {
			choose: func(c *shopChoices) {
				c.Store.DisableGroupCommit = true
				c.pool.PrepareConn = func(context.Context, *pgx.Conn) (bool, error) { return true, nil }
			},
			want: lines{ability.SharedCommits: "DisableGroupCommit.*; .*PrepareConn", ability.LocalSteps: "DisableGroupCommit"},
			remedy: func(c *shopChoices) {
				c.Store = postgres.Config{PoolHookIgnoresCaller: true}
			},
		},
		"middleware beside telemetry": {
			choose: func(c *shopChoices) {
				c.Telemetry = telemetry.New(telemetry.Config{})
				c.Middleware = []bus.Middleware{bus.Validate(), auditCommands, bus.Trace(traceNothing)}
			},
			want: lines{
				ability.LocalSteps:      `cause=Config.Middleware\[1\] \(e2e_test.auditCommands\).*; Config.Middleware\[2\] \(from package bus\)`,
				ability.OmittedOutcomes: `cause=Config.Middleware\[1\] \(e2e_test.auditCommands\)`,
			},
			remedy: func(c *shopChoices) {
				c.Middleware = []bus.Middleware{bus.Observing(auditCommands), bus.Observing(bus.Trace(traceNothing))}
			},
		},
		"negative budget and subscription": {
			choose: func(c *shopChoices) {
				c.Sagas.LocalBudget = -1
				c.subscribes = true
			},
			want: lines{ability.LocalSteps: "LocalBudget is negative; sagas read topic orders"},
			remedy: func(c *shopChoices) {
				c.Middleware = []bus.Middleware{bus.Trace(traceNothing)}
				c.Sagas.LocalBudget = 10 * time.Millisecond
				c.subscribes = false
			},
		},
		"personal fields in a saga": {
			choose: func(c *shopChoices) {
				c.Privacy = keys
				c.saga = payerSaga(saga.Step[payerState]{Do: saga.Send(func(s payerState) (string, apptest.Pay) { return s.Order, apptest.Pay{} })})
			},
			want:   lines{ability.LocalSteps: "subject=saga checkout .*e2e_test.payerState"},
			remedy: func(c *shopChoices) { c.saga = apptest.CheckoutSaga("checkout", 2) },
		},
		"pooler": {
			choose: func(c *shopChoices) { c.Store.TransactionPooler = true },
			want:   lines{ability.Notifications: "pooler"},
			remedy: func(c *shopChoices) { c.Store = postgres.Config{SessionPooler: true} },
		},
		"query mode": {
			choose: func(c *shopChoices) { c.pool.ConnConfig.DefaultQueryExecMode = pgx.QueryExecModeExec },
			want:   lines{ability.PreparedStatements: "query mode is exec"},
			remedy: func(c *shopChoices) { c.pool.ConnConfig.DefaultQueryExecMode = pgx.QueryExecModeCacheStatement },
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			choices := defaultChoices(pgtest.New(t))
			tc.choose(&choices)
			app, log := choices.open(t)
			app.Close()
			wantSpeedupLines(t, log, tc.want)

			tc.remedy(&choices)
			_, log = choices.open(t)
			wantSpeedupLines(t, log, nil)
		})
	}
}

func TestDefaultAppHasNoSpeedupOff(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	var log livetest.LogBuffer
	cfg := configWithKeyset(t)
	cfg.Logger = log.Logger()
	cfg.Tenants = true
	cfg.Telemetry = telemetry.New(telemetry.Config{})
	app := daybooktest.Start(t, cfg, func(app *daybook.App) {
		// The saga with personal fields has no step that could be local.
		call := saga.Call(func(context.Context, payerState, saga.Invocation) (int, error) { return 0, nil }, nil)
		apptest.WithSagas(apptest.CheckoutSaga("delivery", 1), payerSaga(saga.Step[payerState]{Do: call}))(app)
		app.Publish("orders", apptest.NewRecorder())
	})
	_, err := app.App.Send(apptest.AddTenant(t, app.App, "acme"), "1", apptest.Place{Cents: 5})
	livetest.Check(t, err)
	livetest.Check(t, apptest.WaitIdle(t, app.App))
	wantSpeedupLines(t, &log, nil)
}

func TestStatusHasTheSpeedupsOfLiveProcesses(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for name, tc := range map[string]struct {
		role daybook.Role
		want []ability.Speedup
	}{
		"workers": {daybook.Workers, []ability.Speedup{ability.LocalSteps, ability.SharedCommits}},
		"API":     {daybook.API, []ability.Speedup{ability.SharedCommits}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			pool := pgtest.New(t)
			choices := defaultChoices(pool)
			choices.Roles = []daybook.Role{tc.role}
			choices.Store.DisableGroupCommit = true
			app, _ := choices.open(t)
			livetest.Start(t, func(ctx context.Context) error { return app.Run(ctx) })
			wantOff := func(want []ability.Speedup) {
				t.Helper()
				reading, err := new(overview.Monitor).Read(t.Context(), pool, "daybook")
				livetest.Check(t, err)
				if !slices.EqualFunc(reading.SpeedupsOff, want, func(off overview.SpeedupOff, s ability.Speedup) bool { return off.Speedup == s }) {
					t.Errorf("got %+v, want %q", reading.SpeedupsOff, want)
				}
			}
			const reported = `EXISTS (SELECT FROM daybook.processes WHERE expires_at > now() AND workers @? '$[*].speedups_off')`
			livetest.Until(t, pool, "the process reports", "SELECT "+reported)
			wantOff(tc.want)
			app.Close()
			livetest.Until(t, pool, "the report ends", "SELECT NOT "+reported)
			wantOff(nil)
		})
	}
}
