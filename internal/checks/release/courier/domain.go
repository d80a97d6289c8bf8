package main

import (
	"context"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/saga"
)

type (
	mail struct {
		Target string
		N      int
	}
	bulk mail

	posted struct{}
)

func handle[C mail | bulk](c *courier, name string, opts ...bus.TypeOption) {
	opts = append(opts, bus.WithoutKey(), bus.Target(func(m C) string { return mail(m).Target }))
	bus.Handle(c.app.Bus(), bus.TypeOf[C](name, opts...), func(ctx context.Context, m C) (bus.Reply, error) {
		return bus.Reply{}, c.provider.Call(ctx, mail(m).Target, mail(m).N, "")
	})
}

// step returns a call to the target PARCEL.name.
func (c *courier) step(name string) saga.Command[mail] {
	return saga.Call(func(ctx context.Context, parcel mail, call saga.Invocation) (struct{}, error) {
		return struct{}{}, c.provider.Call(ctx, parcel.Target+"."+name, 1, call.Key)
	}, nil)
}

func (c *courier) register() {
	handle[mail](c, "mail")
	handle[bulk](c, "bulk", bus.WithLimit(&bus.Limit{PerSecond: 4}))
	events := eventstore.NewCatalog(eventstore.TypeOf[posted]("parcel.posted"))
	c.parcels = daybook.Aggregate(c.app, aggregate.Define("parcel", func(n int, _ any) int { return n + 1 }, events))
	c.app.Sagas(saga.FromBeginning(saga.Define(saga.Process[mail]{
		Name: "delivery", Version: 1, Events: events,
		Start: saga.StartOn(func(e saga.Event[posted]) mail { return mail{Target: e.Stream.ID} }).HoldSecond(),
		Steps: []saga.Step[mail]{
			{Name: "book", Do: c.step("book"), Undo: c.step("unbook")},
			{Name: "ship", Do: c.step("ship"), Pivot: true},
		},
	})))
}
