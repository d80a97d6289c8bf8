// Package brokerstatus lets a broker adapter report failures while a subscription's channel stays open. Watermill's
// Subscriber has no method for that. The link is a context value, so that it passes through decorated subscribers.
package brokerstatus

import (
	"context"
	"sync/atomic"
)

type key struct{}

// Monitor describes one subscription, and receives the reports about it.
type Monitor struct {
	// Consumer is set by a subscription or an inbox, which subscribes again by itself. Any other reader is plain: it
	// relies on the broker's client to outlast outages.
	Consumer bool
	// Delivery is set in the context of a plain reader's message. It ends when the adapter stops waiting for the answer,
	// whereas middleware can end the message's context earlier.
	Delivery context.Context
	// Report receives the cause of a failure, or nil when messages can arrive. It must be safe for concurrent use.
	Report func(error)
	// Durable is set by an inbox. It is the name under which the broker keeps its messages, unless the subscriber has one.
	Durable string

	claimed atomic.Bool
}

// Attach returns the context to pass to Subscribe.
func (m *Monitor) Attach(ctx context.Context) context.Context {
	return context.WithValue(ctx, key{}, m)
}

// From returns the monitor in ctx.
func From(ctx context.Context) (m *Monitor, ok bool) {
	m, ok = ctx.Value(key{}).(*Monitor)
	return m, ok
}

// Claimed reports whether an adapter has called [Reporter]. A successful Subscribe then does not prove that messages
// can arrive; only a report of nil does.
func (m *Monitor) Claimed() bool { return m.claimed.Load() }

// Reporter returns the Report function of the monitor in ctx. Without a monitor, the function does nothing.
// An adapter calls Reporter before Subscribe returns, and then keeps reporting while the subscription is open.
func Reporter(ctx context.Context) (report func(error)) {
	m, ok := From(ctx)
	if !ok {
		return func(error) {}
	}
	m.claimed.Store(true)
	return m.Report
}
