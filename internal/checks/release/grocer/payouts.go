package main

import (
	"context"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/saga"
)

type (
	settled struct{}
	pay     struct{}
	payout  struct{ Paid int }
)

// registerPayouts adds a flow that pays three growers under one name, and completes after three successes.
func (g *grocer) registerPayouts() {
	growers := []string{"ann", "bob", "cy"}
	daybook.Handle(g.app, "grower.pay", func(ctx context.Context, grower string, _ pay) (bus.Reply, error) {
		return bus.Reply{}, g.provider.Call(ctx, grower, 1, "")
	}, bus.WithoutKey(), bus.CallsOut())
	g.app.Sagas(saga.Define(saga.Flow[payout]{
		Name: "payout", Version: 1, Events: orderEvents, Notifications: []string{},
		Start: saga.StartOn(func(saga.Event[settled]) payout { return payout{} }).HoldSecond(),
		Reactions: []saga.Reaction[payout]{
			saga.React(func(p payout, _ saga.Event[settled], fx *saga.Effects) payout {
				for _, grower := range growers {
					fx.Send(saga.Item("pay", grower), grower, pay{})
				}
				return p
			}),
			saga.ReactReply(func(p payout, r saga.Reply, fx *saga.Effects) payout {
				if r.State == saga.ReplyDone {
					p.Paid++
				}
				if p.Paid == len(growers) {
					fx.Complete()
				}
				return p
			}),
		},
	}))
}
