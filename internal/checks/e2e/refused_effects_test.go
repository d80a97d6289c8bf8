package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/admin"
)

var errNoCover = errors.New("no cover")

// The commands of a cashier. Their target is the key of the instance, which names the handler's function.
type (
	keyedCharge   struct{}
	keylessCharge struct{}
	refusedCharge struct{}
	chargeBack    struct{}
)

type charging struct{ Order, Heard string }

func (s charging) refused(code string) charging {
	s.Heard += code
	return s
}

func sendToOrder[C any]() saga.Command[charging] {
	return saga.Send(func(s charging) (to string, command C) { return s.Order, command })
}

var chargingStart = saga.StartOn(func(e saga.Event[apptest.Placed]) charging { return charging{Order: e.Stream.ID} })

// cashier runs sagas whose charge is refused.
type cashier struct {
	app     *daybook.App
	pool    *pgxpool.Pool
	wallets *aggregate.Repository[apptest.Order, apptest.Event]
	log     livetest.LogBuffer
	undone  sync.Map // by the saga's scope and the order
	retried sync.Map
}

func (c *cashier) decide(ctx context.Context, id string, refusal error, opts ...aggregate.HandleOption) error {
	_, err := c.wallets.Handle(ctx, id, func(apptest.Order) ([]apptest.Event, error) {
		if refusal != nil {
			return nil, refusal
		}
		return []apptest.Event{apptest.Paid{}}, nil
	}, opts...)
	return err
}

func (c *cashier) charge(ctx context.Context, order string) (bus.Reply, error) {
	command, _ := bus.CommandFrom(ctx)
	ownKey := command.Key + "/first"
	debit := func() error {
		return c.decide(ctx, "first", nil, aggregate.WithIdempotencyKey(ownKey, aggregate.ForRequest(nil)))
	}
	var first, err error
	switch order {
	case "declared":
		err = fmt.Errorf("after the card: %w", errNoCover)
	case "marked":
		err = bus.Refuse("cover", errNoCover)
	case "decided":
		err = c.decide(ctx, order, errNoCover)
	case "permanent":
		err = bus.Permanent(c.decide(ctx, order, errNoCover))
	case "forwarded":
		return c.app.Send(ctx, order, refusedCharge{}, bus.WithKey(ownKey))
	case "debited":
		first = debit()
		err = c.decide(ctx, order, errNoCover)
	case "debited-then-marked":
		first = debit()
		err = bus.Refuse("cover", errNoCover)
	case "debited-then-marked-by-decision":
		first = debit()
		err = c.decide(ctx, order, bus.Refuse("cover", errNoCover))
	case "sent":
		_, first = c.app.Send(ctx, "other", apptest.Pay{}, bus.WithKey(ownKey))
		err = c.decide(ctx, order, errNoCover)
	case "enqueued":
		_, first = c.app.Enqueue(ctx, "other", apptest.Pay{}, bus.WithKey(ownKey))
		err = c.decide(ctx, order, errNoCover)
	case "appended":
		paid, _ := apptest.Events.Encode(apptest.Paid{})
		_, first = c.app.Store().Append(ctx, eventstore.To(eventstore.NewStreamID("wallet", "raw"), eventstore.AnyVersion, paid))
		err = c.decide(ctx, order, errNoCover)
	case "debited-earlier":
		if _, again := c.retried.Load(command.ID); !again {
			return bus.Reply{}, errors.Join(debit(), errors.New("the provider is down"))
		}
		err = c.decide(ctx, order, bus.Refuse("cover", errNoCover))
	case "repeated": // the second delivery finds the refusal of the first
		err = errNoCover
		if _, again := c.retried.Load(command.ID); again {
			err = c.decide(ctx, order, errNoCover)
		}
	}
	if first != nil {
		return bus.Reply{}, bus.Permanent(first)
	}
	return bus.Reply{}, err
}

// loseFirstReply does to the order "repeated" what a crash after its handler does.
func (c *cashier) loseFirstReply(next bus.Handler) bus.Handler {
	return func(ctx context.Context, command *bus.Command) (bus.Reply, error) {
		reply, err := next(ctx, command)
		if _, again := c.retried.LoadOrStore(command.ID, true); command.Target == "repeated" && err != nil && !again {
			return bus.Reply{}, errors.New("the reply is lost")
		}
		return reply, err
	}
}

func startCashier(t *testing.T, definitions ...saga.Definition) *cashier {
	c := new(cashier)
	cfg := daybook.Config{Logger: c.log.Logger(), MaxConns: apptest.FewConns, Middleware: []bus.Middleware{c.loseFirstReply}}
	started := daybooktest.Start(t, cfg, func(app *daybook.App) {
		c.app = app
		apptest.RegisterOrders(app)
		c.wallets = daybook.Aggregate(app, aggregate.Define("wallet", apptest.Order.Evolve, apptest.Events, aggregate.Refuses("cover", errNoCover)))
		daybook.Command(app, "refused", c.wallets, func(refusedCharge, apptest.Order) ([]apptest.Event, error) { return nil, errNoCover })
		daybook.Handle(app, "keyed", func(ctx context.Context, id string, _ keyedCharge) (bus.Reply, error) { return c.charge(ctx, id) }, bus.CallsOut())
		daybook.Handle(app, "keyless", func(ctx context.Context, id string, _ keylessCharge) (bus.Reply, error) {
			return c.charge(ctx, id)
		}, bus.WithoutKey(), bus.CallsOut())
		daybook.Handle(app, "back", func(ctx context.Context, id string, _ chargeBack) (bus.Reply, error) {
			command, _ := bus.CommandFrom(ctx)
			c.undone.Store(command.Scope+"/"+id, true)
			return bus.Reply{}, nil
		}, bus.WithoutKey(), bus.CallsOut())
		app.Sagas(definitions...)
	})
	c.pool = started.Pool
	return c
}

// result waits until an instance has ended or is stuck.
func (c *cashier) result(t *testing.T, name, order string) (p saga.Progress[charging], undone bool) {
	t.Helper()
	livetest.Eventually(t, name+" "+order+" ends", func() bool {
		p, _ = daybook.ReadSaga[charging](t.Context(), c.app, name, order)
		return p.Stuck || !p.EndedAt.IsZero()
	})
	_, undone = c.undone.Load("saga:" + name + "/" + order)
	return p, undone
}

func chargingProcess(name string, steps ...saga.Step[charging]) saga.Definition {
	return saga.Define(saga.Process[charging]{Name: name, Version: 1, Events: apptest.Events, Start: chargingStart, Steps: steps})
}

func chargingStep[C any]() saga.Step[charging] {
	return saga.Step[charging]{Name: "charge", Do: sendToOrder[C](), Undo: sendToOrder[chargeBack](), OnRefusal: charging.refused}
}

func TestRefusedStepIsUndoneIfItHadAnEffect(t *testing.T) {
	t.Parallel()
	c := startCashier(t, chargingProcess("keyed", chargingStep[keyedCharge]()), chargingProcess("keyless", chargingStep[keylessCharge]()),
		chargingProcess("decision", chargingStep[refusedCharge]()))
	both := []string{"keyed", "keyless"}
	undoneBy := map[string][]string{
		"permanent": both, "debited": both, "debited-then-marked-by-decision": both, "sent": both, "enqueued": both, "appended": both,
		"debited-earlier": both, "marked": nil, "debited-then-marked": nil,
	}
	held := []string{"declared", "repeated", "decided", "forwarded"}
	for _, order := range slices.AppendSeq(held, maps.Keys(undoneBy)) {
		apptest.PlaceOrder(t, c.app, order)
	}
	for order, sagas := range undoneBy {
		for _, name := range []string{"keyed", "keyless", "decision"} {
			p, undone := c.result(t, name, order)
			if want := slices.Contains(sagas, name); undone != want || p.Status != saga.Compensated {
				t.Errorf("%s %s is %s, and undone: %t; want compensated, and undone: %t", name, order, p.Status, undone, want)
			}
			fault := name == "keyless" && order == "permanent"
			if step := p.Steps[0]; !fault && (step.Status != saga.Refused || step.Code != "cover" || p.State.Heard != "cover") {
				t.Errorf("%s %s: got the step %+v and the state %+v, want a refusal with its code", name, order, step, p.State)
			}
		}
	}
	for _, order := range held {
		for _, name := range both {
			if p, undone := c.result(t, name, order); !p.Stuck || undone {
				t.Errorf("%s %s is %s, and undone: %t; want it stuck without an undo", name, order, p.Status, undone)
			}
		}
	}
	why, err := admin.Explain(t.Context(), c.pool, "keyed", "debited")
	if text := fmt.Sprint(why); err != nil || !strings.Contains(text, "charge was refused and undone") {
		t.Errorf("got the explanation %s and %v, want the refusal and the undo", text, err)
	}
}

func chargingFlow(name string, onFailure func(charging, *saga.Effects)) saga.Definition {
	return saga.Define(saga.Flow[charging]{
		Name: name, Version: 1, Events: apptest.Events, Start: chargingStart, Notifications: []string{"refund"},
		Reactions: []saga.Reaction[charging]{
			saga.React(func(s charging, _ saga.Event[apptest.Placed], fx *saga.Effects) charging {
				fx.Send("charge", s.Order, keyedCharge{})
				return s
			}),
			saga.ReactReply(func(s charging, r saga.Reply, fx *saga.Effects) charging {
				if r.State == saga.ReplyFailed {
					onFailure(s, fx)
				} else {
					fx.Compensated()
				}
				return s.refused(r.Code)
			}),
		},
	})
}

func TestRefusalAfterAnEffectInEveryKindOfStep(t *testing.T) {
	t.Parallel()
	optional := chargingStep[keyedCharge]()
	optional.Optional = true
	pivot := saga.Step[charging]{Name: "charge", Do: sendToOrder[keyedCharge](), OnRefusal: charging.refused, Pivot: true}
	items := saga.Step[charging]{
		Name: "charge", Each: func(charging) []string { return []string{"a", "b"} }, OnRefusal: charging.refused,
		Do:   saga.SendEach(func(s charging, _ string) (string, keyedCharge) { return s.Order, keyedCharge{} }),
		Undo: saga.SendEach(func(s charging, _ string) (string, chargeBack) { return s.Order, chargeBack{} }),
	}
	c := startCashier(t, chargingProcess("optional", optional), chargingProcess("pivot", pivot), chargingProcess("items", items),
		chargingProcess("late", saga.Step[charging]{Name: "pay", Do: sendToOrder[apptest.Pay](), Pivot: true}, chargingStep[keyedCharge]()),
		chargingFlow("undoes", func(s charging, fx *saga.Effects) { fx.Undo("charge", s.Order, chargeBack{}) }),
		chargingFlow("refunds", func(s charging, fx *saga.Effects) {
			fx.Send("refund", s.Order, chargeBack{})
			fx.NothingToUndo("charge")
		}),
		chargingFlow("halts", func(_ charging, fx *saga.Effects) { fx.Stuck("charge", "check the card") }))
	orders := [...]string{"marked", "declared", "debited"}
	for _, order := range orders {
		apptest.PlaceOrder(t, c.app, order)
	}
	for name, want := range map[string][len(orders)]string{
		"optional": {"completed", "stuck", "completed, undone"},
		"pivot":    {"compensated", "stuck", "stuck"},
		"items":    {"compensated", "stuck", "compensated, undone"},
		"late":     {"stuck", "stuck", "stuck, undone"},
		"undoes":   {"compensated", "stuck", "compensated, undone"},
		"refunds":  {"compensated", "stuck", "compensated, undone"},
		"halts":    {"compensated", "stuck", "stuck"},
	} {
		for n, order := range orders {
			p, undone := c.result(t, name, order)
			got := string(p.Status)
			if p.Stuck {
				got = "stuck"
			}
			if undone {
				got += ", undone"
			}
			held := order == "declared" || name == "pivot" && order == "debited"
			if got != want[n] || strings.HasPrefix(p.State.Heard, "cover") == held {
				t.Errorf("%s %s is %s, and has heard %q; want %s, and the code unless it is held", name, order, got, p.State.Heard, want[n])
			}
		}
	}
}
