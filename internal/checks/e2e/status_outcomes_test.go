package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga"
)

// problemsOfKind reads the status.
func problemsOfKind(t *testing.T, pool *pgxpool.Pool, kind overview.Kind) []overview.Problem {
	t.Helper()
	r, err := overview.Read(t.Context(), pool, "")
	livetest.Check(t, err)
	return slices.DeleteFunc(append(r.Attention(), r.Suspicions()...), func(p overview.Problem) bool { return p.Kind != kind })
}

func TestStatusWarnsOfASagaThatHasStoppedCompleting(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type order struct{ ID string }
	byOrder := saga.KeyOf(func(e saga.Event[apptest.Paid]) string { return e.Stream.ID })
	pool := pgtest.New(t)
	app := apptest.Start(t, apptest.New(t, pool, apptest.WithSagas(saga.Define(saga.Process[order]{
		Name: "checkout", Version: 1, Events: apptest.Events,
		Start: saga.StartOn(func(e saga.Event[apptest.Placed]) order { return order{e.Stream.ID} }),
		Steps: []saga.Step[order]{{
			Name: "charge", NothingToUndo: "only a test",
			Do: saga.Call(func(_ context.Context, o order, _ saga.Invocation) (int, error) {
				if strings.HasPrefix(o.ID, "declined") {
					return 0, bus.Refuse("card_declined", errors.New("the card was declined"))
				}
				return 0, nil
			}, nil),
		}, {
			Name: "webhook", If: func(o order) bool { return strings.HasPrefix(o.ID, "unanswered") },
			Do: saga.Wait[order](), Earlier: saga.CountEarlier, Deadline: 50 * time.Millisecond, NothingToUndo: "only waits",
			Succeeded: []saga.Answer[order]{saga.OnKey(byOrder, func(o order, _ saga.Event[apptest.Paid]) order { return o })},
		}},
	}))))
	placed := 0
	for _, phase := range []struct {
		name   string
		orders int
		want   string
	}{
		{"good", 30, ""},
		{"unanswered", 12, "12 reached the deadline at step webhook (code " + saga.CodeDeadline + ")"},
		{"good", 1, ""},
		{"good", 9, ""},
		{"declined", 20, "20 were refused at step charge (code card_declined)"},
	} {
		for range phase.orders {
			placed++
			apptest.PlaceOrder(t, app, fmt.Sprint(phase.name, placed))
		}
		livetest.Until(t, pool, "the instances have ended", "SELECT count(ended_at) = $1 FROM daybook.sagas", placed)
		got := problemsOfKind(t, pool, overview.NotCompleting)
		if (len(got) == 0) != (phase.want == "") || !strings.Contains(fmt.Sprint(got), phase.want) {
			t.Errorf("after %d %s orders: got %+v, want %q", phase.orders, phase.name, got, phase.want)
		}
	}
}

func TestStatusNamesAProcessWhoseCallsAnotherRepeats(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	var failed, charged atomic.Int64
	start := func(calls *atomic.Int64, result error) *daybook.App {
		return apptest.Start(t, apptest.New(t, livetest.Connect(t, pool.Config()), func(app *daybook.App) {
			registerCharges(app, func(context.Context, string, string) error {
				calls.Add(1)
				return result
			})
		}))
	}
	app := start(&failed, errors.New("the API key is wrong"))
	apptest.PlaceOrder(t, app, "first")
	livetest.Until(t, pool, "the first process has reported", "SELECT count(*) = 1 FROM daybook.processes")
	livetest.Eventually(t, "it makes the calls", func() bool { return failed.Load() > 0 })
	var sick string
	livetest.Check(t, pool.QueryRow(t.Context(), "SELECT id FROM daybook.processes").Scan(&sick))
	start(&charged, nil)

	var got []overview.Problem
	var placed int64
	livetest.Eventually(t, "the status names a process", func() bool {
		if placed < min(charged.Load()+20, 200) {
			placed++
			apptest.PlaceOrder(t, app, fmt.Sprint(placed))
		}
		livetest.Exec(t, pool, "UPDATE daybook.processes SET skew = interval '-20 s'") // ages the reported faults
		got = problemsOfKind(t, pool, overview.ProcessFailing)
		return len(got) > 0
	})
	if p := got[0]; len(got) != 1 || p.Subject.Process != sick || !strings.Contains(p.Summary, "saga.charge.v1.charge") || !strings.Contains(p.Detail, "the API key is wrong") {
		t.Errorf("got %+v, want process %s with its call and its error", got, sick)
	}
	t.Log(got[0].Summary)
}

func TestStatusSuspectsACommandTypeThatADeploymentRefuses(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for _, queued := range []bool{false, true} {
		pool := pgtest.New(t)
		deploy := func(commands int, result error) []overview.Problem {
			app := apptest.New(t, livetest.Connect(t, pool.Config()), func(app *daybook.App) {
				handleWith[apptest.Place](app, "order.place", func(context.Context) error { return result }, bus.WithoutKey())
			})
			stop := startUntilReplaced(t, app)
			livetest.Until(t, pool, "the process has reported", "SELECT count(*) = 1 FROM daybook.processes WHERE NOT stopped")
			for i := range commands {
				if queued {
					_, err := app.Enqueue(t.Context(), fmt.Sprint(i), apptest.Place{Cents: 1})
					livetest.Check(t, err)
				} else if _, err := app.Send(t.Context(), fmt.Sprint(i), apptest.Place{Cents: 1}); (err == nil) != (result == nil) {
					t.Fatalf("got %v, want %v", err, result)
				}
			}
			livetest.Check(t, apptest.WaitIdle(t, app))
			stop()
			return problemsOfKind(t, pool, overview.NotSucceeding)
		}
		deploy(62, nil)
		got := deploy(245, bus.Refuse("sold_out", errors.New("sold out")))
		if len(got) != 1 || !got[0].Suspicion || !strings.Contains(got[0].Summary, "245 of its latest 245") {
			t.Errorf("queued %t: got %+v, want one suspicion", queued, got)
		}
		if got := deploy(1, nil); len(got) > 0 {
			t.Errorf("queued %t: got %+v after a success", queued, got)
		}
	}
}
