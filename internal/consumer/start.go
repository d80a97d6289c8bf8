package consumer

import "context"

type fixedStartKey struct{}

// BeginContext returns the context for [Beginner.Begin].
func (s Spec) BeginContext(ctx context.Context) context.Context {
	return context.WithValue(ctx, fixedStartKey{}, s.FixedStart)
}

// StartIsFixed tells a [Beginner] that the consumer starts at its registered checkpoint and needs every later message.
func StartIsFixed(ctx context.Context) bool { return ctx.Value(fixedStartKey{}) == true }
