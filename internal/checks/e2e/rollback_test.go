package e2e_test

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/admin"
)

// deployment runs the releases of an application on one database.
type deployment struct {
	t    *testing.T
	pool *pgxpool.Pool
	cfg  daybook.Config
	log  livetest.LogBuffer
}

func newDeployment(t *testing.T, lease time.Duration) *deployment {
	d := &deployment{t: t, cfg: configWithKeyset(t)}
	d.pool = pgtest.New(t)
	d.cfg.Logger = d.log.Logger()
	d.cfg.Sagas.Lease, d.cfg.Sagas.Poll, d.cfg.Commands.Lease = lease, 50*time.Millisecond, lease
	return d
}

// start runs a release that has version 1 of the saga, and whatever more registers.
func (d *deployment) start(more func(*daybook.App)) (app *daybook.App, stop func()) {
	app = daybook.New(d.pool, d.cfg)
	daybook.Command(app, "customer.register", daybook.Aggregate(app, CustomerType),
		func(c Registered, _ Customer) ([]Registered, error) { return []Registered{c}, nil })
	app.Sagas(signupSaga(saga.Step[signup]{Name: "note", Do: saga.Call(new(callLog[signup]).record, nil), Pivot: true}))
	more(app)
	livetest.Check(d.t, app.Migrate(d.t.Context()))
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- app.Run(ctx) }()
	stop = sync.OnceFunc(func() {
		cancel()
		if err := <-done; err != nil {
			d.t.Error(err)
		}
		app.Close()
	})
	d.t.Cleanup(stop)
	livetest.Eventually(d.t, "the App is ready", func() bool { return app.Health(ctx).Ready })
	return app, stop
}

func (d *deployment) await(from string) {
	d.t.Helper()
	livetest.Until(d.t, d.pool, from, "SELECT EXISTS (SELECT FROM "+from+")")
}

func (d *deployment) register(app *daybook.App) {
	_, err := app.Send(d.t.Context(), "42", Registered{Customer: "customer-42"})
	livetest.Check(d.t, err)
}

func signupV2(steps ...saga.Step[signup]) saga.Definition {
	return saga.Define(saga.Process[signup]{
		Name: "signup", Version: 2, Events: CustomerType.Catalog(), Steps: steps,
		Start: saga.StartOn(func(e saga.Event[Registered]) signup { return signup{Customer: e.Payload.Customer} }),
	})
}

func TestRollbackWithoutWithdrawalNamesBothRemedies(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	d := newDeployment(t, time.Minute)
	app, stop := d.start(func(*daybook.App) {})
	d.register(app)
	d.await("daybook.sagas WHERE state = 'completed'")
	stop()
	_, stop = d.start(func(app *daybook.App) {
		app.Sagas(signupV2(saga.Step[signup]{Name: "greet", Do: saga.Call(new(callLog[signup]).record, nil), Pivot: true}))
	})
	stop()
	app, _ = d.start(func(*daybook.App) {})
	d.register(app)
	d.await("daybook.segments WHERE consumer = 'saga-signup-replies' AND expires_at > now()")
	livetest.Exec(t, d.pool, "UPDATE daybook.sagas SET state = 'running', ended_at = NULL")

	found, err := app.Findings(t.Context())
	livetest.Check(t, err)
	reading, err := overview.Read(t.Context(), d.pool, "daybook")
	livetest.Check(t, err)
	e, err := admin.Explain(t.Context(), d.pool, "signup", "42", admin.At(time.Now().Add(35*time.Second)))
	livetest.Check(t, err)
	for source, told := range map[string]any{"findings": found, "status": reading.Problems, "why": e.Problems} {
		data, err := json.Marshal(told)
		livetest.Check(t, err)
		text := strings.ToLower(string(data))
		for _, want := range []string{"version 2 is installed", "deploy version 2", "daybook saga withdraw signup --newest "} {
			if !strings.Contains(text, want) || strings.Contains(text, "saga retire") {
				t.Errorf("%s: got %s, want %q and no advice to retire the saga", source, data, want)
			}
		}
	}

	livetest.Check(t, admin.Operator{DB: d.pool, Actor: "operator", Reason: "rolled back"}.Withdraw(t.Context(), "signup", 1))
	found, err = app.Findings(t.Context())
	if err != nil || slices.ContainsFunc(found, func(f daybook.Finding) bool { return f.Code == "saga-version-missing" }) {
		t.Errorf("after the withdrawal: got %v, %v", found, err)
	}
}

func TestCommandsOfAWithdrawnVersionWait(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type admit struct{}
	for _, kind := range []string{"call", "undo", "send"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			d := newDeployment(t, time.Second)
			var up atomic.Bool
			var calls callLog[signup]
			provider := func(_ context.Context, s signup, call saga.Invocation) (int, error) {
				if calls.add(s, call); !up.Load() {
					return 0, bus.RetryAfter(time.Second, errors.New("the provider is down"))
				}
				return 0, nil
			}
			steps, want := []saga.Step[signup]{{Name: "charge", Do: saga.Call(provider, nil), Pivot: true}}, "completed"
			switch kind {
			case "undo":
				refuse := func(context.Context, signup, saga.Invocation) (int, error) {
					return 0, bus.Refuse("full", errors.New("no room"))
				}
				steps, want = []saga.Step[signup]{
					{Name: "charge", Do: saga.Call(new(callLog[signup]).record, nil), Undo: saga.Call(provider, nil)},
					{Name: "admit", Do: saga.Call(refuse, nil), Pivot: true},
				}, "compensated"
			case "send":
				steps[0].Do = saga.Send(func(signup) (string, admit) { return "desk", admit{} })
			}
			d.cfg.Middleware = append(d.cfg.Middleware, func(next bus.Handler) bus.Handler {
				return func(ctx context.Context, c *bus.Command) (bus.Reply, error) {
					if c.Type == "admit" {
						if _, err := provider(ctx, signup{}, saga.Invocation{Key: c.ID.String()}); err != nil {
							return bus.Reply{}, err
						}
					}
					return next(ctx, c)
				}
			})
			v2 := func(app *daybook.App) {
				app.Sagas(signupV2(steps...))
				daybook.Handle(app, "admit", func(context.Context, string, admit) (bus.Reply, error) { return bus.Reply{}, nil }, bus.WithoutKey(), bus.CallsOut())
			}
			app, stop := d.start(v2)
			d.register(app)
			d.await("daybook.operations WHERE failures > 0")
			for range 2 {
				stop()
				livetest.Check(t, admin.Operator{DB: d.pool, Actor: "operator", Reason: "rolled back"}.Withdraw(t.Context(), "signup", 1))
				_, stopOld := d.start(func(*daybook.App) {})
				d.await("daybook.sagas WHERE stuck = 'handler_missing'")
				d.await("daybook.store WHERE NOT EXISTS (SELECT FROM daybook.operations WHERE finished_at IS NULL)")
				stopOld()
				_, stop = d.start(v2)
				d.await("daybook.sagas, daybook.operations o WHERE stuck = '' AND o.failures > 0 AND o.finished_at IS NULL")
			}
			up.Store(true)
			d.await("daybook.sagas WHERE stuck = '' AND state = '" + want + "'")
			_, made := calls.all()
			for _, call := range made {
				if call != made[0] {
					t.Fatalf("got calls %v, want one key", made)
				}
			}
		})
	}
}

func TestHealthyRolloutRaisesNoAlarm(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	d := newDeployment(t, 10*time.Second)
	old, _ := d.start(func(*daybook.App) {})
	d.register(old)
	d.await("daybook.sagas WHERE state = 'completed'") // the old process reads the replies
	refuse := func(context.Context, signup, saga.Invocation) (int, error) {
		return 0, bus.Refuse("full", errors.New("no room"))
	}
	d.start(func(app *daybook.App) {
		app.Sagas(signupV2(saga.Step[signup]{Name: "admit", Do: saga.Call(refuse, nil), Pivot: true}))
	})
	d.register(old)
	livetest.Eventually(t, "version 2 has compensated", func() (done bool) {
		if h := old.Health(t.Context()); strings.Contains(h.Reason, "operator") || strings.Contains(h.Reason, "no handler") {
			t.Fatalf("got health %q, want no problem", h.Reason)
		}
		livetest.Check(t, d.pool.QueryRow(t.Context(), "SELECT EXISTS (SELECT FROM daybook.sagas WHERE state = 'compensated')").Scan(&done))
		return done
	})
	if log := d.log.String(); strings.Contains(log, "level=ERROR") || strings.Contains(log, "waits for a handler") {
		t.Errorf("got an alarm in the log:\n%s", log)
	}
}
