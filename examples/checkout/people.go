package main

import (
	"context"
	"math/rand/v2"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/examples/checkout/basket"
	"github.com/daybook-go/daybook/examples/checkout/order"
	"github.com/daybook-go/daybook/examples/checkout/seller"
)

const (
	// customers is the number of orders in progress at a time.
	customers = 200
	// grace is the time between payment and hand-over.
	grace = 250 * time.Millisecond
	// reaction is the longest time that a person takes to act on an event.
	reaction = 20 * time.Millisecond
	// hesitation is the longest time after which a customer cancels at basket.AnyTime.
	hesitation = 5 * time.Second
)

// simulatePeople plays the customer, the sellers and the reviewers of each order. It returns when they all have seen
// their orders end.
func (r *checkoutRun) simulatePeople(ctx context.Context) error {
	ids := make([]string, len(r.orders))
	for i := range ids {
		ids[i] = basket.ID(r.number, i)
	}
	w := newWatcher(ids, r.orders)
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(1 + customers)
	g.Go(func() error { return w.run(ctx, r.store) })
	for i, o := range r.orders {
		if ctx.Err() != nil {
			break
		}
		v := visit{
			Order: o, id: ids[i], orders: r.shop.Orders, parts: r.shop.Parts, seen: w.orders[ids[i]],
			luck: rand.New(rand.NewPCG(uint64(r.seed), uint64(i))).Float64(),
		}
		g.Go(func() error { return v.run(ctx) })
	}
	return g.Wait()
}

// visit is what people do with one order.
type visit struct {
	basket.Order
	id     string
	orders *aggregate.Repository[order.Order, order.Event]
	parts  *aggregate.Repository[seller.Part, seller.Event]
	seen   *milestones
	luck   float64 // from 0 to 1; scales the delays
}

type decision = func(order.Order) ([]order.Event, error)

func (v visit) run(ctx context.Context) error {
	first := []decision{order.Submit{Basket: v.Basket, Grace: grace}.Decide}
	if v.Basket.NeedsReview() && v.Review == basket.ApproveEarly {
		first = append(first, order.Approve{Reviewer: "desk-1"}.Decide)
	}
	if v.Cancel == basket.BeforeStart {
		first = append(first, order.RequestCancellation{}.Decide)
	}
	if _, err := v.orders.Handle(ctx, v.id, together(first)); err != nil {
		return err
	}
	g, ctx := errgroup.WithContext(ctx)
	for _, name := range v.Basket.Sellers() {
		g.Go(func() error { return v.accept(ctx, name) })
	}
	g.Go(func() error { return v.review(ctx) })
	g.Go(func() error { return v.cancel(ctx) })
	g.Go(func() error { return v.after(ctx, v.seen.ended, 0) })
	return g.Wait()
}

// together joins decisions, so that their events are stored before the saga can read the first.
func together(decisions []decision) decision {
	return func(o order.Order) (all []order.Event, _ error) {
		for _, decide := range decisions {
			events, err := decide(o)
			if err != nil {
				return nil, err
			}
			for _, e := range events {
				o = o.Evolve(e)
			}
			all = append(all, events...)
		}
		return all, nil
	}
}

// accept plays a seller. It does nothing if the order ends without an offer.
func (v visit) accept(ctx context.Context, name string) error {
	cue := v.seen.offered[name]
	switch name {
	case basket.SilentSeller:
		return nil
	case basket.LateSeller:
		cue = v.seen.withdrawn[name]
	}
	if err := v.after(ctx, cue, v.upTo(10*reaction)); err != nil || !isClosed(cue) {
		return err
	}
	ref := seller.Ref{Order: v.id, Seller: name}
	_, err := v.parts.Handle(ctx, ref.ID(), seller.Accept(ref).Decide)
	return err
}

func (v visit) review(ctx context.Context) error {
	approve, delay := order.Approve{Reviewer: "desk-1"}.Decide, v.upTo(10*reaction)
	switch v.Review {
	case basket.Approve:
		return v.after(ctx, v.seen.reserved, delay, approve)
	case basket.ApproveTwice:
		return v.after(ctx, v.seen.reserved, delay, approve, order.Approve{Reviewer: "desk-2"}.Decide)
	case basket.ApproveLate:
		return v.after(ctx, v.seen.ended, delay, approve)
	case basket.Reject:
		return v.after(ctx, v.seen.reserved, delay, order.Reject{Reviewer: "desk-1"}.Decide)
	}
	return nil
}

func (v visit) cancel(ctx context.Context) error {
	request := order.RequestCancellation{}.Decide
	switch v.Cancel {
	case basket.InReservation:
		return v.after(ctx, v.seen.reserving, 0, request)
	case basket.InReview, basket.InPayment:
		return v.after(ctx, v.seen.reserved, v.upTo(10*reaction), request)
	case basket.InGrace:
		return v.after(ctx, v.seen.paid, v.upTo(grace/2), request)
	case basket.InHandOver:
		return v.after(ctx, v.seen.paid, grace+v.upTo(2*grace), request)
	case basket.AfterHandOver:
		return v.after(ctx, v.seen.sent, v.upTo(reaction), request)
	case basket.AfterEnd:
		return v.after(ctx, v.seen.ended, v.upTo(10*reaction), request)
	case basket.AnyTime:
		return v.after(ctx, v.seen.submitted, v.upTo(hesitation), request)
	}
	return nil
}

func (v visit) upTo(d time.Duration) time.Duration { return time.Duration(v.luck * float64(d)) }

// after waits for a milestone or the end of the order, and then for delay. It then executes the decisions one by one.
func (v visit) after(ctx context.Context, m milestone, delay time.Duration, decisions ...decision) error {
	select {
	case <-m:
	case <-v.seen.ended:
	case <-ctx.Done():
		return ctx.Err()
	}
	select {
	case <-time.After(delay):
	case <-ctx.Done():
		return ctx.Err()
	}
	for _, decide := range decisions {
		if _, err := v.orders.Handle(ctx, v.id, decide); err != nil {
			return err
		}
	}
	return nil
}
