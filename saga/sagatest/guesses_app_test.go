package sagatest_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/sagatest"
)

var errNoCover = errors.New("no cover")

// debit is refused, in the way that its target names.
type debit struct{}

func TestUndeclaredMeaningsAreSuspicions(t *testing.T) {
	t.Parallel()
	start := saga.StartOn(func(saga.Event[apptest.Placed]) talk { return talk{} })
	process := func(name string) saga.Definition {
		return saga.Define(saga.Process[talk]{Name: name, Version: 1, Events: apptest.Events, Start: start, Steps: []saga.Step[talk]{{
			Name: "debit", Do: saga.Send(func(talk) (string, debit) { return name, debit{} }),
			Undo: saga.Send(func(talk) (string, forget) { return name, forget{} }),
		}}})
	}
	flow := func(name string, first func(*saga.Effects), replied func(saga.Reply, *saga.Effects)) saga.Definition {
		return saga.Define(saga.Flow[talk]{Name: name, Version: 1, Events: apptest.Events, Start: start, Reactions: []saga.Reaction[talk]{
			saga.React(func(s talk, _ saga.Event[apptest.Placed], fx *saga.Effects) talk {
				first(fx)
				return s
			}),
			saga.ReactReply(func(s talk, r saga.Reply, fx *saga.Effects) talk {
				replied(r, fx)
				return s
			}),
		}})
	}
	cancelling := func(name string) saga.Definition {
		return flow(name, func(fx *saga.Effects) { fx.Send("debit", name, debit{}) }, func(r saga.Reply, fx *saga.Effects) {
			if r.State == saga.ReplyFailed {
				fx.Send("cancel", name, forget{})
			}
			fx.Complete()
		})
	}
	var log livetest.LogBuffer
	cfg := daybook.Config{Logger: log.Logger(), MaxConns: apptest.FewConns, Accept: []string{"saga-refusal-undeclared:accepted"}}
	app := daybooktest.Start(t, cfg, func(app *daybook.App) {
		apptest.RegisterOrders(app)
		daybook.Aggregate(app, aggregate.Define("wallet", apptest.Order.Evolve, apptest.Events, aggregate.Refuses("cover", errNoCover)))
		daybook.Handle(app, "debit", func(_ context.Context, id string, _ debit) (bus.Reply, error) {
			switch {
			case strings.HasPrefix(id, "refuse"):
				return bus.Reply{}, bus.Refuse("cover", errNoCover)
			case strings.HasPrefix(id, "permanent"):
				return bus.Reply{}, bus.Permanent(errNoCover)
			}
			return bus.Reply{}, errNoCover
		})
		daybook.Handle(app, "forget", func(context.Context, string, forget) (bus.Reply, error) { return bus.Reply{}, nil }, bus.WithoutKey())
		app.Sagas(process("plain"), process("refuse"), process("permanent"), process("accepted"),
			cancelling("plain-flow"), cancelling("refuse-flow"), cancelling("permanent-flow"))
	})
	app.FailOnDrops(t)
	for n := range 3 {
		apptest.PlaceOrder(t, app.App, fmt.Sprint(n))
	}
	app.Settle(t)

	found, err := app.Findings(t.Context())
	livetest.Check(t, err)
	var listed []string
	for _, f := range found {
		if strings.HasPrefix(f.Code, "saga-") {
			_, last, _ := strings.Cut(f.Cause, "last happened at ")
			if _, err := time.Parse(time.RFC3339, last); err != nil || !strings.Contains(f.Remedy, "a new Version, you accept it, or 30 days") {
				t.Errorf("got %q and %q, want the last time and how the suspicion ends", f.Cause, f.Remedy)
			}
			_, where, _ := strings.Cut(f.Cause, "(")
			where, _, _ = strings.Cut(where, ")")
			listed = append(listed, fmt.Sprintf("%s, %s, %t, %t", f.ID(), where, f.Suspicion, f.Accepted))
		}
	}
	slices.Sort(listed)
	want := []string{
		"saga-refusal-undeclared:accepted, debit; 3 times, true, true",
		"saga-refusal-undeclared:plain, debit; 3 times, true, false",
		"saga-refusal-undeclared:plain-flow, debit; 3 times, true, false",
	}
	if !slices.Equal(listed, want) {
		t.Errorf("got the findings %q, want %q", listed, want)
	}
	for text, times := range map[string]int{"has sent the undo of": 1, "has taken a refusal": 1, "has let a timer": 1} {
		livetest.Eventually(t, "the log has "+text, func() bool { return strings.Count(log.String(), text) == times })
	}
	var causes []string
	livetest.Check(t, app.Pool.QueryRow(t.Context(), "SELECT array_agg(DISTINCT cause) FROM daybook.saga_drops").Scan(&causes))
	if !slices.Equal(causes, []string{"effect"}) {
		t.Errorf("got the stored causes %q, want one that the previous release takes for a suspicion", causes)
	}
}

func TestCrashEverywhereLogsSuspicions(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	wallets := aggregate.Define("wallet", apptest.Order.Evolve, apptest.Events, aggregate.Refuses("cover", errNoCover))
	step := bookStep("seat")
	step.Do = saga.Send(func(journey) (string, debit) { return "purse", debit{} })
	def := saga.Define(saga.Process[journey]{
		Name: "journey", Version: 1, Events: eventstore.Join(plans, bookings.Catalog()), Steps: []saga.Step[journey]{step},
		Start: saga.StartOn(func(e saga.Event[planned]) journey { return journey{ID: e.Stream.ID} }),
	})
	tb := &loggingTB{TB: t}
	sagatest.RunWithoutFaults(tb, def, sagatest.Crashes{Start: plan(""), Bus: func(w sagatest.World, middleware ...bus.Middleware) *bus.Bus {
		b := journeyBus(w, middleware...)
		bus.HandleAddressed(b, bus.TypeOf[apptest.Pay]("pay"), aggregate.NewRepository(w.Store, wallets), apptest.Pay.Decide)
		bus.Handle(b, bus.TypeOf[debit]("debit"), func(context.Context, debit) (bus.Reply, error) { return bus.Reply{}, errNoCover })
		return b
	}})
	tb.wantOnce(true, `saga "journey" has sent the undo of a refused step (seat)`, "bus.Refuse", "bus.Permanent")
}
