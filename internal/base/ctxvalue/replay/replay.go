// Package replay marks the context of a projection handler that replays an event. Another version has already emitted
// the messages, commands and events for that event. Every function that emits checks the mark, and succeeds without
// writing.
package replay

import "context"

type key struct{}

// Mark returns a context for replayed events.
func Mark(ctx context.Context) context.Context { return context.WithValue(ctx, key{}, true) }

// Active reports whether ctx derives from [Mark].
func Active(ctx context.Context) bool { return ctx.Value(key{}) != nil }

// Tx is the transaction that a projection's handler receives.
type Tx interface{ ReplaysEvents() bool }

// ActiveIn is like [Active], but also recognizes a handler's transaction that is used with an unrelated context.
func ActiveIn(ctx context.Context, tx any) bool {
	marked, ok := tx.(Tx)
	return ok && marked.ReplaysEvents() || Active(ctx)
}
