// Package brokerstatus lets a broker adapter report failures while a subscription's channel stays open. Watermill's
// Subscriber has no method for that. The link is a context value, so that it passes through decorated subscribers.
package brokerstatus

import (
	"context"
	"sync/atomic"
)

type key struct{}

// Monitor receives the reports about one subscription.
type Monitor struct {
	// Report receives the cause of a failure, or nil when messages can arrive. It must be safe for concurrent use.
	Report func(error)
	// OnTransient, if set, receives the calls of [ReportTransient].
	OnTransient func()

	claimed atomic.Bool
}

// Attach returns the context to pass to Subscribe.
func (m *Monitor) Attach(ctx context.Context) context.Context {
	return context.WithValue(ctx, key{}, m)
}

// Claimed reports whether an adapter has called [Reporter]. A successful Subscribe then does not prove that messages
// can arrive; only a report of nil does.
func (m *Monitor) Claimed() bool { return m.claimed.Load() }

// Reporter returns the Report function of the monitor in ctx. Without a monitor, the function does nothing and ok is
// false. An adapter calls Reporter before Subscribe returns, and then keeps reporting while the subscription is open.
func Reporter(ctx context.Context) (report func(error), ok bool) {
	m, ok := ctx.Value(key{}).(*Monitor)
	if !ok {
		return func(error) {}, false
	}
	m.claimed.Store(true)
	return m.Report, true
}

// ReportTransient tells the monitor in ctx, if there is one, that the broker keeps no messages for the subscription
// while it is closed.
func ReportTransient(ctx context.Context) {
	if m, ok := ctx.Value(key{}).(*Monitor); ok && m.OnTransient != nil {
		m.OnTransient()
	}
}
