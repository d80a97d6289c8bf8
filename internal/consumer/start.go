package consumer

import (
	"context"
	"slices"
)

type (
	fixedStartKey struct{}
	ceilingKey    struct{}
)

// StartCeiling tells a [Beginner] the lowest position of Spec.Ceiling, or 0. A later start would skip events that no
// version of the consumer has applied.
func StartCeiling(ctx context.Context) int64 {
	if applied, _ := ctx.Value(ceilingKey{}).([]int64); len(applied) > 0 {
		return slices.Min(applied)
	}
	return 0
}

// BeginContext returns the context for [Beginner.Begin].
func (s Spec) BeginContext(ctx context.Context) context.Context {
	return context.WithValue(ctx, fixedStartKey{}, s.FixedStart)
}

// StartIsFixed tells a [Beginner] that the consumer starts at its registered checkpoint and needs every later message.
func StartIsFixed(ctx context.Context) bool { return ctx.Value(fixedStartKey{}) == true }
