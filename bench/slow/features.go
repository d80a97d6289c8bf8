package slow

import (
	"context"
	"strconv"
	"sync/atomic"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/schedule"
)

type sendReceipt struct{ Order string }

// Commands has a handler that waits.
var Commands = Feature{"queued commands", func(r *Run) func(context.Context) error {
	daybook.Handle(r.App, "receipt.send", func(_ context.Context, order string, _ sendReceipt) (bus.Reply, error) {
		r.Wait(order)
		return bus.Reply{}, nil
	}, bus.WithoutKey())
	return func(ctx context.Context) error {
		return r.each(ctx, func(ctx context.Context, order string) error {
			_, err := r.Enqueue(ctx, order, sendReceipt{order})
			return err
		})
	}
}}

// Reactor calls a function for each event.
var Reactor = Feature{"calls of a reactor", func(r *Run) func(context.Context) error {
	r.Sagas(saga.CallOn("receipts", events, func(_ context.Context, e saga.Event[placed], _ saga.Invocation) error {
		r.Wait(e.Payload.Order)
		return nil
	}))
	return r.PlaceOrders
}}

// Job fires for each tenant. The clock starts with the first firing.
var Job = Feature{"tenants of a job", func(r *Run) func(context.Context) error {
	var tenants []string
	for i := range r.inputs {
		tenants = append(tenants, strconv.Itoa(i))
	}
	var slot atomic.Int64 // the first that fires
	r.Schedule(schedule.Job{
		Name: "invoices", Cron: "*/15 * * * * *", Missed: schedule.Once,
		Tenants: func(context.Context) ([]string, error) { return tenants, nil },
		Run: func(_ context.Context, f schedule.Firing) error {
			if slot.CompareAndSwap(0, f.Slot.Unix()); slot.Load() == f.Slot.Unix() {
				r.Wait(f.Tenant)
			}
			return nil
		},
	})
	return func(context.Context) error { return nil }
}}

// Mirror has a target that waits in each call.
var Mirror = Feature{"rows of a mirror", func(r *Run) func(context.Context) error {
	keep := func(_ placed, e projection.Event[placed]) placed { return e.Payload }
	view := projection.View[string, placed]{
		Name: "orders", Version: 1, Events: events, Folds: []projection.Fold[string, placed]{projection.On(projection.ByStream, keep)},
	}
	r.Project(view)
	r.Mirror(projection.NewMirror("search", view, func(_ context.Context, batch []projection.Change[string, placed]) error {
		var orders []string
		for _, c := range batch {
			orders = append(orders, c.Key)
		}
		r.Wait(orders...)
		return nil
	}))
	return r.PlaceOrders
}}

// Relay has a Watermill publisher that waits in each call.
var Relay = Feature{"messages of a relay", func(r *Run) func(context.Context) error {
	r.Publish("orders", waitingPublisher{r})
	return r.PlaceOrders
}}

type waitingPublisher struct{ run *Run }

func (p waitingPublisher) Publish(_ string, messages ...*message.Message) error {
	var ids []string
	for _, m := range messages {
		if m.Metadata[outbox.HeaderKind] == "event" {
			ids = append(ids, m.UUID)
		}
	}
	p.run.Wait(ids...)
	return nil
}

func (waitingPublisher) Close() error { return nil }
