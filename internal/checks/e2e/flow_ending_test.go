package e2e_test

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy/erasure"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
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
	type billed struct{}
	bills := daybook.Aggregate(app, aggregate.Define("bills", func(n int, _ billed) int { return n + 1 },
		eventstore.NewCatalog(eventstore.TypeOf[billed]("plan.billed"))))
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
		_, err := bills.Handle(ctx, id, func(int) ([]billed, error) { return []billed{{}}, nil })
		return bus.Reply{}, err
	}
	daybook.Handle(app, "member.bill", func(ctx context.Context, id string, _ billMember) (bus.Reply, error) { return call(ctx, id) }, bus.CallsOut())
	daybook.Handle(app, "member.repay", func(ctx context.Context, id string, _ repayMember) (bus.Reply, error) { return call(ctx, id) }, bus.CallsOut())
}

func (p *billingProvider) keys() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.attempts)
}

// The App has tenants, which change the scope of a command's key, and only the privileges of a worker.
func TestFlowsFailedCommandIsRetriedWithItsKey(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	var provider billingProvider
	newApp := func(pool *pgxpool.Pool) *daybook.App {
		app := daybook.New(pool, daybook.Config{
			Tenants: true, MaxConns: apptest.FewConns, Logger: slog.New(slog.NewTextHandler(t.Output(), nil)),
			Commands: commands.Config{Attempts: 1}, Sagas: saga.Config{Poll: 20 * time.Millisecond},
		})
		t.Cleanup(app.Close)
		provider.register(app)
		app.Sagas(saga.Define(membershipFlow(func(m membership, fx *saga.Effects) {
			fx.Send("bill", m.ID, billMember{})
			switch m.ID {
			case "completed":
				fx.Complete()
			case "compensated":
				fx.Undo("bill", m.ID, repayMember{})
				fx.Compensated()
			}
		})))
		return app
	}
	owner := pgtest.New(t)
	migrator := newApp(owner)
	livetest.Check(t, migrator.Migrate(t.Context()))
	acme := apptest.AddTenant(t, migrator, "acme")
	migrator.Close()
	app := newApp(livetest.RuntimeRole(t, owner, "daybook"))
	livetest.Start(t, func(ctx context.Context) error { return app.Run(ctx) })

	provider.down.Store(true)
	for _, key := range []string{"compensated", "completed", "running"} {
		data, err := planEvents.Encode(planChosen{})
		livetest.Check(t, err)
		_, err = app.Store().Append(acme, eventstore.To(eventstore.NewStreamID("plan", key).InTenant("acme"), eventstore.NoStream, data))
		livetest.Check(t, err)
	}
	operator := admin.Operator{DB: owner, Actor: "operator", Reason: "test"}
	for _, down := range []bool{true, false} { // the first retry fails too
		livetest.Until(t, owner, "all are stuck", "SELECT count(*) = 3 FROM daybook.sagas WHERE stuck_step = 'bill'")
		provider.down.Store(down)
		plan, err := operator.Retry(t.Context(), admin.Of("membership", "acme/compensated", "acme/completed", "acme/running"), "")
		if err == nil {
			plan, err = admin.WaitPlan(t.Context(), owner, plan.ID, nil)
		}
		if err != nil || plan.Done != 3 {
			t.Fatalf("got %+v, %v; want three retries", plan, err)
		}
	}
	livetest.Check(t, apptest.WaitIdle(t, app))
	ended := livetest.QueryValue[int](t, owner, "SELECT count(*) FROM daybook.sagas WHERE key = 'acme/' || state AND stuck = ''")
	events := livetest.QueryValue[int](t, owner, "SELECT count(*) FROM daybook.events WHERE type = 'plan.billed'")
	kept := livetest.QueryValue[int](t, owner, "SELECT count(*) FROM daybook.failed_commands")
	if ended != 3 || events != 3 || provider.keys() != 3 || kept != 0 {
		t.Errorf("got %d resolved instances, %d events, %d provider keys and %d kept commands; want 3, 3, 3 and 0", ended, events, provider.keys(), kept)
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

func TestRemovedFlowWithAnOpenCommandIsReported(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	provider := billingProvider{gate: make(chan struct{})}
	defer close(provider.gate)
	definition := membershipFlow(func(m membership, fx *saga.Effects) {
		fx.Send("bill", m.ID, billMember{})
		fx.Complete()
	})
	running := daybooktest.Start(t, daybook.Config{}, func(app *daybook.App) {
		provider.register(app)
		app.Sagas(saga.Define(definition))
	})
	appendPlanEvent(t, running, "plan-7", planChosen{})
	awaitRow(t, running, "daybook.sagas WHERE state = 'completed'")
	definition.Version = 2
	for code, sagas := range map[string][]saga.Definition{"saga-unregistered": nil, "saga-version-missing": {saga.Define(definition)}} {
		app := apptest.New(t, running.Pool, func(app *daybook.App) {
			provider.register(app)
			app.Sagas(sagas...)
		})
		apptest.WantError(t, app.Migrate(t.Context()), code+":membership")
	}
}
