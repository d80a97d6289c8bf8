// Package instrument connects components to package telemetry without importing OpenTelemetry.
//
// Workers find the [Hooks] of their App in the context, and the store and repositories in their observer. Code that has
// no App, such as a token wait, uses [Nearest].
package instrument

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/daybook-go/daybook/eventstore"
)

// Hooks is the telemetry of one App. A nil *Hooks does nothing and allocates nothing. Every field may be nil.
type Hooks struct {
	Observer eventstore.Observer
	Tracer   Tracer
	// Clock is the clock of the App's events.
	Clock func() time.Time
}

// Of returns the hooks that an observer or a store carries, or nil.
func Of(carrier any) *Hooks {
	if c, ok := carrier.(interface{ TelemetryHooks() *Hooks }); ok {
		return c.TelemetryHooks()
	}
	return nil
}

// registered holds the hooks of the process's Apps, oldest first.
var registered struct {
	sync.RWMutex
	hooks []*Hooks
}

// Register makes h available to [Nearest] until [Hooks.Unregister].
func (h *Hooks) Register() {
	registered.Lock()
	defer registered.Unlock()
	registered.hooks = append(registered.hooks, h)
}

// Unregister reverses [Hooks.Register].
func (h *Hooks) Unregister() {
	registered.Lock()
	defer registered.Unlock()
	registered.hooks = slices.DeleteFunc(registered.hooks, func(other *Hooks) bool { return other == h })
}

// Nearest returns the hooks of ctx, or else the ones registered last, or nil.
func Nearest(ctx context.Context) *Hooks { return nearest(ctx, func(*Hooks) bool { return true }) }

// NearestTracing is [Nearest] for passing on trace context, which the tracer of any App can do.
func NearestTracing(ctx context.Context) *Hooks { return nearest(ctx, (*Hooks).Tracing) }

func nearest(ctx context.Context, accept func(*Hooks) bool) *Hooks {
	if h := From(ctx); h != nil {
		return h
	}
	registered.RLock()
	defer registered.RUnlock()
	for _, h := range slices.Backward(registered.hooks) {
		if accept(h) {
			return h
		}
	}
	return nil
}
