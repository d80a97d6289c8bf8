// Package replay marks the work of a projection handler on an event whose messages, commands and events were already
// emitted by another version. Everything that emits checks the mark, and succeeds without writing.
package replay

import "context"

type key struct{}

// Mark returns a context for replayed events.
func Mark(ctx context.Context) context.Context { return context.WithValue(ctx, key{}, true) }

// Active reports whether ctx derives from [Mark].
func Active(ctx context.Context) bool { return ctx.Value(key{}) != nil }

// ActiveIn also recognizes a handler's transaction that is used with an unrelated context.
func ActiveIn(ctx context.Context, tx any) bool {
	marked, ok := tx.(interface{ ReplaysEvents() bool })
	return ok && marked.ReplaysEvents() || Active(ctx)
}
