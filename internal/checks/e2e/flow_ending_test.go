package e2e_test

import (
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy/erasure"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox/commands"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/admin"
)

type (
	planChosen  struct{ Member string }
	planDropped struct{}
	billMember  struct{}
	repayMember struct{}
	membership  struct{ ID string }
)

var planEvents = eventstore.NewCatalog(eventstore.TypeOf[planChosen]("plan.chosen"), eventstore.TypeOf[planDropped]("plan.dropped"))

func startMembership(e saga.Event[planChosen]) membership { return membership{e.Stream.ID} }

// membershipFlow defines a flow that calls start when a plan is chosen.
func membershipFlow(start func(membership, *saga.Effects), more ...saga.Reaction[membership]) saga.Flow[membership] {
	return saga.Flow[membership]{
		Name: "membership", Version: 1, Events: planEvents, Start: saga.StartOn(startMembership),
		Reactions: append(more, saga.React(func(m membership, _ saga.Event[planChosen], fx *saga.Effects) membership {
			start(m, fx)
			return m
		})),
	}
}

func appendPlanEvent(t *testing.T, app *daybooktest.App, stream string, event any) {
	t.Helper()
	id, err := eventstore.ParseStreamID(stream)
	livetest.Check(t, err)
	data, err := planEvents.Encode(event)
	livetest.Check(t, err)
	_, err = app.Store().Append(t.Context(), eventstore.To(id, eventstore.AnyVersion, data))
	livetest.Check(t, err)
}

// billingProvider is called by handlers that append an event, and so have an idempotency key in the store.
type billingProvider struct {
	down     atomic.Bool
	gate     chan struct{} // if not nil, calls wait until it is closed
	mu       sync.Mutex
	attempts map[uuid.UUID]int
}

func (p *billingProvider) register(app *daybook.App) {
	p.attempts = map[uuid.UUID]int{}
	customers := daybook.Aggregate(app, CustomerType)
	handle := func(ctx context.Context, id string) (bus.Reply, error) {
		_, err := customers.Handle(ctx, id, func(Customer) ([]Registered, error) {
			return []Registered{{Customer: id}}, nil
		})
		return bus.Reply{}, err
	}
	call := func(ctx context.Context, id string) (bus.Reply, error) {
		if p.gate != nil {
			select {
			case <-p.gate:
			case <-ctx.Done():
				return bus.Reply{}, ctx.Err()
			}
		}
		c, _ := bus.CommandFrom(ctx)
		p.mu.Lock()
		p.attempts[c.ID]++
		p.mu.Unlock()
		if p.down.Load() {
			return bus.Reply{}, errors.New("the provider is down")
		}
		return handle(ctx, id)
	}
	daybook.Handle(app, "member.bill", func(ctx context.Context, id string, _ billMember) (bus.Reply, error) { return call(ctx, id) })
	daybook.Handle(app, "member.repay", func(ctx context.Context, id string, _ repayMember) (bus.Reply, error) { return call(ctx, id) })
}

func (p *billingProvider) keys() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.attempts)
}

func TestFlowsFailedCommandIsRetriedWithItsKey(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	var provider billingProvider
	app := daybooktest.Start(t, daybook.Config{Commands: commands.Config{Attempts: 1}}, func(app *daybook.App) {
		provider.register(app)
		app.Sagas(saga.Define(membershipFlow(func(m membership, fx *saga.Effects) {
			fx.Send("bill", m.ID, billMember{})
			switch m.ID {
			case "ended":
				fx.Complete()
			case "undone":
				fx.Undo("bill", m.ID, repayMember{})
				fx.Compensated()
			}
		})))
	})
	provider.down.Store(true)
	ends := map[string]string{"running": "running", "ended": "completed", "undone": "compensated"}
	for key := range ends {
		appendPlanEvent(t, app, "plan-"+key, planChosen{})
	}
	operator, applied := operate(t, app)
	for _, down := range []bool{true, false} { // the first retry fails too
		app.Settle(t)
		provider.down.Store(down)
		for key := range ends {
			e, err := admin.Explain(t.Context(), app.Pool, "membership", key)
			if err != nil || !e.Stuck || e.Problems[0].Step != "bill" {
				t.Fatalf("%s: got %q, %v; want it stuck at bill", key, e.Sentence, err)
			}
			applied(operator.Retry(t.Context(), admin.Of("membership", key), "bill"))
		}
	}
	app.Settle(t)
	for key, state := range ends {
		if e, err := admin.Explain(t.Context(), app.Pool, "membership", key); err != nil || e.Stuck || e.State != state {
			t.Errorf("%s: got %q, %v; want it %s", key, e.Sentence, err, state)
		}
	}
	events := livetest.QueryValue[int](t, app.Pool, "SELECT count(*) FROM daybook.events WHERE type = 'customer.registered'")
	kept := livetest.QueryValue[int](t, app.Pool, "SELECT count(*) FROM daybook.failed_commands")
	if events != 3 || provider.keys() != 3 || kept != 0 {
		t.Errorf("got %d events, %d provider keys and %d kept commands; want 3, 3 and 0", events, provider.keys(), kept)
	}
}

func TestEndedFlowKeepsItsOpenCommand(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	provider := billingProvider{gate: make(chan struct{})}
	app := daybooktest.Start(t, daybook.Config{Commands: commands.Config{Attempts: 1}}, func(app *daybook.App) {
		provider.register(app)
		app.Sagas(saga.Define(membershipFlow(func(m membership, fx *saga.Effects) {
			fx.Send("bill", m.ID, billMember{})
			fx.Complete()
		})))
	})
	provider.down.Store(true)
	appendPlanEvent(t, app, "plan-7", planChosen{})
	awaitRow(t, app, "daybook.sagas WHERE state = 'completed'")

	deletion := erasure.Request{Stream: "plan-7", Actor: "support", Reason: "ticket 7"}
	apptest.WantError(t, app.Erasures().Start(t.Context(), deletion), `(membership "7")`)
	if work := livetest.QueryColumn[string](t, app.Pool, "SELECT daybook.tenant_command_work('')"); !strings.Contains(strings.Join(work, ";"), "queued commands: 1") {
		t.Errorf("got the unfinished work %q, want the command to keep a tenant from moving", work)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	apptest.WantError(t, app.WaitIdle(ctx), "not idle")

	close(provider.gate)
	app.Settle(t)
	provider.down.Store(false)
	appendPlanEvent(t, app, "plan-7", planChosen{}) // beside the reopened run
	app.Settle(t)
	const runs = "SELECT string_agg(state || ' ' || stuck_step, ', ' ORDER BY run) FROM daybook.sagas"
	if got := livetest.QueryValue[string](t, app.Pool, runs); got != "running bill, completed " {
		t.Fatalf("got the runs %q, want the first stuck and the second completed", got)
	}
	operator, applied := operate(t, app)
	applied(operator.Retry(t.Context(), admin.Of("membership", "7"), ""))
	app.Settle(t)
	if got := livetest.QueryValue[string](t, app.Pool, runs); got != "completed , completed " {
		t.Errorf("got the runs %q, want both completed", got)
	}
	livetest.Check(t, app.Erasures().Start(t.Context(), deletion))
}
