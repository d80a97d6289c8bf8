package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/saga"
)

type (
	placed    struct{ Items []string }
	approved  struct{}
	withdrawn struct{}
	rated     struct{}

	place   struct{ Items []string }
	respond struct{ Kind string }
)

var (
	orderEvents = eventstore.NewCatalog(
		eventstore.TypeOf[placed]("order.placed"), eventstore.TypeOf[approved]("order.approved"),
		eventstore.TypeOf[withdrawn]("order.withdrawn"), eventstore.TypeOf[rated]("order.rated"), eventstore.TypeOf[settled]("order.settled"))
	// An order's state is the number of its events.
	orderType = aggregate.Define("order", func(n int, _ any) int { return n + 1 }, orderEvents)
)

func (p place) decide(int) ([]any, error) { return []any{placed(p)}, nil }

func (r respond) decide(int) ([]any, error) {
	byKind := map[string]any{"approve": approved{}, "withdraw": withdrawn{}, "rate": rated{}, "settle": settled{}}
	return []any{byKind[r.Kind]}, nil
}

type basket struct {
	ID    string
	Items []string
	// Missing has "NAME=CODE" for each time that the state has learnt of a step or item that was left out.
	Missing []string
}

func (b basket) items() []string { return b.Items }

func (b basket) without(name, code string) basket {
	b.Items = slices.DeleteFunc(slices.Clone(b.Items), func(item string) bool { return item == name })
	b.Missing = append(slices.Clip(b.Missing), name+"="+code)
	return b
}

func withoutStep(name string) func(basket, string) basket {
	return func(b basket, code string) basket { return b.without(name, code) }
}

func inStream[E any]() []saga.Answer[basket] {
	key := saga.KeyOf(func(e saga.Event[E]) string { return e.Stream.ID }).Earlier(saga.IgnoreEarlier)
	return []saga.Answer[basket]{saga.OnKey(key, func(b basket, _ saga.Event[E]) basket { return b })}
}

func countEach(change int) saga.Command[basket] {
	return saga.SendEach(func(_ basket, item string) (string, count) { return item, count{change} })
}

// step returns a call to the target BASKET.name, or BASKET.name.ITEM in a step for each item.
func (g *grocer) step(name string) saga.Command[basket] {
	return saga.Call(func(ctx context.Context, b basket, call saga.Invocation) (struct{}, error) {
		return struct{}{}, g.provider.Call(ctx, strings.TrimSuffix(b.ID+"."+name+"."+call.Item, "."), 1, call.Key)
	}, nil)
}

func (g *grocer) registerBaskets() {
	orders := daybook.Aggregate(g.app, orderType)
	daybook.Command(g.app, "order.place", orders, place.decide)
	daybook.Command(g.app, "order.respond", orders, respond.decide)
	g.app.Sagas(saga.Define(saga.Process[basket]{
		Name: "basket", Version: 1, Events: orderEvents,
		Start:         saga.StartOn(func(e saga.Event[placed]) basket { return basket{ID: e.Stream.ID, Items: e.Payload.Items} }).HoldSecond(),
		CancelOn:      inStream[withdrawn](),
		CancelRefused: g.step("too-late"),
		Steps: []saga.Step[basket]{
			{Name: "take", Each: basket.items, Optional: true, OnItemRefusal: basket.without, Do: countEach(-1), Undo: countEach(1)},
			{
				Name: "pack", Each: basket.items, Optional: true, OnItemRefusal: basket.without,
				Do: g.step("pack"), Undo: g.step("unpack"), Deadline: time.Hour,
			},
			{Name: "wrap", Optional: true, OnRefusal: withoutStep("wrap"), Do: g.step("wrap"), Undo: g.step("unwrap")},
			{Name: "review", Do: saga.Wait[basket](), Earlier: saga.CountEarlier, Succeeded: inStream[approved](), Deadline: 48 * time.Hour, NothingToUndo: "only waits"},
			{Name: "ship", Do: g.step("ship"), Pivot: true},
			{Name: "rating", Optional: true, OnRefusal: withoutStep("rating"), Do: saga.Wait[basket](), Earlier: saga.CountEarlier, Succeeded: inStream[rated](), Deadline: time.Hour},
		},
	}))
}

// progress returns the status of a basket, the steps and items that Daybook reports as left out, and the basket's own list.
func (g *grocer) progress(ctx context.Context, id string) string {
	p, err := daybook.ReadSaga[basket](ctx, g.app, "basket", id)
	if err != nil {
		return err.Error() // the basket may have yet to start
	}
	status := string(p.Status)
	var leftOut []string
	for _, step := range p.Steps {
		switch step.Status {
		case saga.Waiting:
			status = "awaits " + step.Name
		case saga.LeftOut:
			leftOut = append(leftOut, step.Name)
		}
		for _, item := range step.Items {
			if item.Status == saga.LeftOut {
				leftOut = append(leftOut, step.Name+":"+item.Name)
			}
		}
	}
	return fmt.Sprintf("%s %v %v", status, leftOut, p.State.Missing)
}
