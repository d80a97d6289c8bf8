package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/internal/ops/letteradmin"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox/commands"
	"github.com/daybook-go/daybook/outbox/deadletter"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/window"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/admin"
	"github.com/daybook-go/daybook/saga/schedule"
)

const oneDay = 24 * time.Hour

// Waits that mix a test's clock with the database's fail differently in the past and in the future.
var (
	pastStart   = time.Date(2020, 1, 1, 0, 0, 0, 0, time.UTC)
	futureStart = time.Date(2090, 1, 1, 0, 0, 0, 0, time.UTC)
)

// timeline records what an App did, and when by its clock.
type timeline struct {
	start time.Time
	app   atomic.Pointer[daybooktest.App]

	mu      sync.Mutex
	entries []string
}

func (l *timeline) run(t *testing.T, cfg daybook.Config, register func(*daybook.App)) *daybooktest.App {
	cfg.Logger = slog.New(slog.DiscardHandler)
	l.app.Store(daybooktest.StartAt(t, l.start, cfg, register))
	return l.app.Load()
}

func (l *timeline) note(what string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.entries = append(l.entries, fmt.Sprint(l.app.Load().Now().Sub(l.start), " ", what))
}

// want checks the entries since its last call.
func (l *timeline) want(t *testing.T, want ...string) {
	t.Helper()
	l.mu.Lock()
	defer l.mu.Unlock()
	if !slices.Equal(l.entries, want) {
		t.Errorf("got the timeline\n%s\nwant\n%s", strings.Join(l.entries, "\n"), strings.Join(want, "\n"))
	}
	l.entries = nil
}

type renewals struct{ Order string }

// renewalFlow calls renew every 30 days after an order.
func renewalFlow(renew func(renewals, *saga.Effects)) saga.Definition {
	return saga.Define(saga.Flow[renewals]{
		Name: "renewals", Version: 1, Events: apptest.Events,
		Start: saga.StartOn(func(e saga.Event[apptest.Placed]) renewals { return renewals{e.Stream.ID} }),
		Reactions: []saga.Reaction[renewals]{
			saga.React(func(s renewals, _ saga.Event[apptest.Placed], fx *saga.Effects) renewals {
				fx.After("renew", 30*oneDay)
				return s
			}),
			saga.ReactTimer("renew", func(s renewals, fx *saga.Effects) renewals {
				renew(s, fx)
				fx.After("renew", 30*oneDay)
				return s
			}),
		},
	})
}

func TestAdvanceFiresTimersAndJobsInOrder(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type bill struct{ At time.Time }
	l := &timeline{start: pastStart}
	daily := window.New(window.Config[int]{
		Name: "orders_per_day", Version: 1, Events: apptest.Events, Windows: window.Tumbling(oneDay),
		Folds: []window.Fold[int]{window.On(
			func(e projection.Event[apptest.Placed]) (string, time.Time) { return "all", e.RecordedAt },
			func(n int, _ projection.Event[apptest.Placed]) (int, error) { return n + 1, nil },
		)},
		OnFire: func(context.Context, pgx.Tx, window.Row[int]) error {
			l.note("window")
			return nil
		},
	})
	app := l.run(t, daybook.Config{}, func(app *daybook.App) {
		apptest.RegisterOrders(app)
		app.Project(daily)
		daybook.Handle(app, "bill", func(_ context.Context, _ string, b bill) (bus.Reply, error) {
			l.note(fmt.Sprint("bill of ", b.At.Sub(l.start)))
			return bus.Reply{}, nil
		}, bus.WithoutKey(), bus.CallsOut())
		app.Sagas(
			renewalFlow(func(s renewals, fx *saga.Effects) { fx.Send("bill", s.Order, bill{fx.Now()}) }),
			saga.After("ship-later", 45*oneDay, apptest.Events,
				saga.When(func(e saga.Event[apptest.Placed]) (string, apptest.Ship) { return e.Stream.ID, apptest.Ship{} }), saga.Unless()),
			saga.CallOn("shipped", apptest.Events, func(_ context.Context, e saga.Event[apptest.Shipped], _ saga.Invocation) error {
				l.note(fmt.Sprint("event of ", e.RecordedAt.Sub(l.start)))
				return nil
			}),
		)
		app.Schedule(schedule.Job{Name: "nightly", Cron: "0 2 * * *", Missed: schedule.Once, Run: func(ctx context.Context, f schedule.Firing) error {
			l.note("job")
			_, err := daily.Advance(ctx, app.Store(), f.Slot)
			return err
		}})
	})
	apptest.PlaceOrder(t, app.App, "1")
	app.Advance(t, 90*oneDay)

	var want []string
	for at := time.Duration(0); at < 90*oneDay; at += oneDay {
		want = append(want, fmt.Sprint(at+2*time.Hour, " job"))
		switch next := at + oneDay; {
		case at == oneDay:
			want = append(want, "26h0m0s window")
		case next == 45*oneDay:
			want = append(want, fmt.Sprint(next, " event of ", next))
		case next%(30*oneDay) == 0:
			want = append(want, fmt.Sprint(next, " bill of ", next))
		}
	}
	l.want(t, want...)
	if got := app.Now(); !got.Equal(pastStart.Add(90 * oneDay)) {
		t.Errorf("the clock shows %v after 90 days", got)
	}
}

func TestAdvanceRunsRetriesAndDeadlinesInOrder(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type notify struct{}
	for _, start := range []time.Time{pastStart, futureStart} {
		t.Run(fmt.Sprint(start.Year()), func(t *testing.T) {
			t.Parallel()
			l := &timeline{start: start}
			call := func(what string, err error) saga.Command[renewals] {
				return saga.Call(func(context.Context, renewals, saga.Invocation) (struct{}, error) {
					l.note(what)
					return struct{}{}, err
				}, nil)
			}
			down := errors.New("the provider is down")
			var jobAttempts atomic.Int64
			app := l.run(t, daybook.Config{Commands: commands.Config{Attempts: 2, RetryFor: 10 * time.Minute}}, func(app *daybook.App) {
				apptest.RegisterOrders(app)
				daybook.Handle(app, "notify", func(context.Context, string, notify) (bus.Reply, error) {
					l.note("notify")
					return bus.Reply{}, bus.RetryAfter(7*time.Minute, down)
				}, bus.WithoutKey(), bus.CallsOut())
				app.Sagas(saga.Define(saga.Process[renewals]{
					Name: "charge", Version: 1, Events: apptest.Events,
					Start: saga.StartOn(func(e saga.Event[apptest.Placed]) renewals { return renewals{e.Stream.ID} }),
					Steps: []saga.Step[renewals]{{
						Name: "charge", Do: call("charge", bus.RetryAfter(20*time.Minute, down)), Undo: call("refund", nil),
						Retry: saga.Retry{Attempts: 9}, Deadline: 50 * time.Minute,
					}},
				}))
				app.Schedule(schedule.Job{Name: "flaky", Cron: "0 2 * * *", Missed: schedule.Once, Run: func(context.Context, schedule.Firing) error {
					if jobAttempts.Add(1) < 3 {
						return down
					}
					return nil
				}})
			})
			apptest.PlaceOrder(t, app.App, "1")
			app.Advance(t, time.Minute)
			_, err := app.Enqueue(t.Context(), "desk", notify{})
			livetest.Check(t, err)
			app.Settle(t)
			l.want(t, "0s charge", "1m0s notify")
			app.Advance(t, 7*time.Minute-time.Microsecond)
			l.want(t)
			app.Advance(t, 3*time.Hour)
			l.want(t, "8m0s notify", "15m0s notify", "20m0s charge", "40m0s charge", "50m0s refund")
			if got := jobAttempts.Load(); got != 3 {
				t.Errorf("the job had %d attempts, want 3", got)
			}
		})
	}
}

func TestAdvanceRunsTheJobsOfANewTenant(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	l := &timeline{start: futureStart}
	app := l.run(t, daybook.Config{Tenants: true, MaxConns: apptest.FewConns}, func(app *daybook.App) {
		app.Schedule(schedule.Job{Name: "nightly", Cron: "0 2 * * *", Missed: schedule.Once, EveryTenant: true, Run: func(_ context.Context, f schedule.Firing) error {
			l.note(f.Tenant)
			return nil
		}})
	})
	app.Advance(t, oneDay)
	apptest.AddTenant(t, app.App, "acme")
	app.Advance(t, 2*oneDay)
	if len(l.entries) != 2 {
		t.Errorf("got the firings %q, want one on each of two days", l.entries)
	}
}

func TestStoppedClockAndFailingReactions(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for _, start := range []time.Time{pastStart, futureStart} {
		t.Run(fmt.Sprint(start.Year()), func(t *testing.T) {
			t.Parallel()
			var fixed atomic.Bool
			var elapsed atomic.Int64
			failUntilFixed := func() {
				if !fixed.Load() {
					panic("a bug")
				}
			}
			cfg := daybook.Config{Logger: slog.New(slog.DiscardHandler), Clock: func() time.Time { return start.Add(time.Duration(elapsed.Load())) }}
			app := daybooktest.Start(t, cfg, apptest.WithSagas(
				renewalFlow(func(renewals, *saga.Effects) { failUntilFixed() }),
				saga.After("ship-later", time.Hour, apptest.Events, saga.When(func(e saga.Event[apptest.Placed]) (string, apptest.Ship) {
					failUntilFixed()
					return e.Stream.ID, apptest.Ship{}
				}), saga.Unless()),
			))
			ctx := t.Context()

			// A reaction to an event uses up its attempts, and a redrive runs.
			apptest.PlaceOrder(t, app.App, "1")
			apptest.WantError(t, apptest.WaitIdle(t, app.App), "ship-later", "order.placed", "daybook deadletter redrive")
			fixed.Store(true)
			letters, err := letteradmin.New(app.Pool, deadletter.Config{})
			livetest.Check(t, err)
			_, err = letters.Redrive(ctx, deadletter.Matching(deadletter.Filter{Consumer: "saga-ship-later"}), deadletter.Options{Actor: "ann"})
			livetest.Check(t, err)
			app.Settle(t)

			// A reaction to a timer waits for the clock.
			fixed.Store(false)
			elapsed.Store(int64(30 * oneDay))
			err = apptest.WaitIdle(t, app.App)
			apptest.WantError(t, err, "renewals", "renew", "panic", "stands still", "Advance")
			if errors.Is(err, context.DeadlineExceeded) {
				t.Fatal("WaitIdle waited for a stopped clock")
			}
			fixed.Store(true)
			elapsed.Add(int64(time.Second))
			app.Settle(t)

			// An operator's plan runs.
			_, err = admin.Operator{DB: app.Pool, Actor: "ann", Reason: "a test"}.Pause(ctx, admin.Of("renewals", "1"))
			livetest.Check(t, err)
			app.Settle(t)
			livetest.Until(t, app.Pool, "the instance is paused", "SELECT count(*) = 1 FROM daybook.sagas WHERE paused_at IS NOT NULL")
		})
	}
}

func TestAdvanceOutlastsADatabaseError(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	app := daybooktest.StartAt(t, pastStart, daybook.Config{}, apptest.WithSagas(renewalFlow(func(renewals, *saga.Effects) {})))
	apptest.PlaceOrder(t, app.App, "1")
	app.Settle(t)
	_, err := app.Pool.Exec(t.Context(), `CREATE SEQUENCE tries;
CREATE FUNCTION no_space() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
  IF nextval('public.tries') = 1 THEN RAISE 'no space' USING ERRCODE = '53100'; END IF;
  RETURN NEW;
END $$;
CREATE TRIGGER no_space BEFORE UPDATE ON daybook.sagas FOR EACH ROW EXECUTE FUNCTION no_space()`)
	livetest.Check(t, err)
	app.Advance(t, 30*oneDay)
	var next time.Time
	livetest.Check(t, app.Pool.QueryRow(t.Context(), "SELECT due_at FROM daybook.timers").Scan(&next))
	if got := next.Sub(pastStart); got != 60*oneDay {
		t.Errorf("the next renewal is due after %v, want 60 days", got)
	}
}

func TestAdvanceRetriesAFailingTimer(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	var attempts atomic.Int64
	l := &timeline{start: pastStart}
	app := l.run(t, daybook.Config{}, apptest.WithSagas(renewalFlow(func(renewals, *saga.Effects) {
		attempts.Add(1)
		panic("a bug")
	})))
	apptest.PlaceOrder(t, app.App, "1")
	app.Advance(t, 90*oneDay)
	why, err := admin.Explain(t.Context(), app.Pool, "renewals", "1")
	livetest.Check(t, err)
	if attempts.Load() != 5 || !why.Stuck {
		t.Errorf("got %d attempts and %q, want 5 and a stuck instance", attempts.Load(), why.Sentence)
	}
}

// misuseRecorder records the message of a failure instead of failing the test.
type misuseRecorder struct {
	testing.TB
	message string
}

func (r *misuseRecorder) Fatal(args ...any) { r.Fatalf("%s", fmt.Sprint(args...)) }

func (r *misuseRecorder) Fatalf(format string, args ...any) {
	r.message = fmt.Sprintf(format, args...)
	runtime.Goexit()
}

func TestAdvanceRefusesWhatItCannotDo(t *testing.T) {
	t.Parallel()
	register := func(*daybook.App) {}
	for want, misuse := range map[string]func(testing.TB){
		"start it with StartAt": func(t testing.TB) { new(daybooktest.App).Advance(t, time.Hour) },
		"zero time":             func(t testing.TB) { daybooktest.StartAt(t, time.Time{}, daybook.Config{}, register) },
		"Config.Sagas.Clock is set": func(t testing.TB) {
			daybooktest.StartAt(t, pastStart, daybook.Config{Sagas: saga.Config{Clock: time.Now}}, register)
		},
	} {
		r := &misuseRecorder{TB: t}
		var done sync.WaitGroup
		done.Go(func() { misuse(r) })
		done.Wait()
		if !strings.Contains(r.message, want) {
			t.Errorf("got the failure %q, want one with %q", r.message, want)
		}
	}
}
