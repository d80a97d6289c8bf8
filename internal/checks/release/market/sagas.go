package main

import (
	"context"
	"strings"
	"time"

	"github.com/daybook-go/daybook/saga"
)

type basket struct {
	ID    string
	Items []string
}

func (b basket) items() []string { return b.Items }

func byStream[E any]() saga.Key[E] {
	return saga.KeyOf(func(e saga.Event[E]) string { return e.Stream.ID }).Earlier(saga.IgnoreEarlier)
}

func inStream[E any]() []saga.Answer[basket] {
	return []saga.Answer[basket]{saga.OnKey(byStream[E](), func(b basket, _ saga.Event[E]) basket { return b })}
}

func holdEach(change int) saga.Command[basket] {
	return saga.SendEach(func(_ basket, item string) (string, hold) { return item, hold{change} })
}

// step returns a call to the target BASKET.name, or BASKET.name.ITEM in a step for each item.
func (m *market) step(name string) saga.Command[basket] {
	return saga.Call(func(ctx context.Context, b basket, call saga.Invocation) (struct{}, error) {
		return struct{}{}, m.call(ctx, strings.TrimSuffix(b.ID+"."+name+"."+call.Item, "."), 1, call.Key)
	}, nil)
}

// basketSaga holds and packs each item, waits for an approval, and ships.
func (m *market) basketSaga() saga.Definition {
	return saga.Define(saga.Process[basket]{
		Name: "basket", Version: 1, Events: orderEvents,
		Start:         saga.StartOn(func(e saga.Event[placed]) basket { return basket{e.Stream.ID, e.Payload.Items} }).HoldSecond(),
		CancelOn:      inStream[withdrawn](),
		CancelRefused: m.step("too-late"),
		Steps: []saga.Step[basket]{
			{Name: "hold", Each: basket.items, Do: holdEach(1), Undo: holdEach(-1)},
			{Name: "pack", Each: basket.items, Do: m.step("pack"), Undo: m.step("unpack")},
			{Name: "review", Do: saga.Wait[basket](), Earlier: saga.CountEarlier, Succeeded: inStream[approved](), Deadline: 48 * time.Hour, NothingToUndo: "only waits"},
			{Name: "ship", Do: m.step("ship"), Pivot: true},
		},
	})
}

type subscription struct {
	ID      string
	Charges int
}

// subscriptionFlow charges at once and again an hour later, unless the customer unsubscribes.
func (m *market) subscriptionFlow() saga.Definition {
	charge := func(ctx context.Context, s subscription, call saga.Invocation) (struct{}, error) {
		return struct{}{}, m.call(ctx, s.ID+".charge", s.Charges, call.Key)
	}
	next := func(s subscription, fx *saga.Effects) subscription {
		s.Charges++
		fx.Call("charge")
		return s
	}
	return saga.Define(saga.Flow[subscription]{
		Name: "subscription", Version: 1, Events: orderEvents, Notifications: []string{"charge"},
		Start: saga.StartOn(func(e saga.Event[subscribed]) subscription { return subscription{ID: e.Stream.ID} }).HoldSecond(),
		Reactions: []saga.Reaction[subscription]{
			saga.React(func(s subscription, _ saga.Event[subscribed], fx *saga.Effects) subscription { return next(s, fx) }),
			saga.ReactTimer("due", next),
			saga.ReactCall("charge", charge, func(s subscription, _ struct{}, fx *saga.Effects) subscription {
				if s.Charges == 2 {
					fx.Complete()
				} else {
					fx.After("due", time.Hour)
				}
				return s
			}),
			saga.ReactKey(byStream[unsubscribed](), func(s subscription, _ saga.Event[unsubscribed], fx *saga.Effects) subscription {
				fx.Compensated()
				return s
			}),
		},
	})
}
