package consumer

import (
	"context"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/readtoken"
)

type (
	// handlingKey carries a handling. Calls that a user's handler makes read it, so only the context can carry it.
	handlingKey struct{}

	// startKey carries a Start. The signature of Beginner.Begin is public API, and a user's source may wrap it.
	startKey struct{}
)

// handling describes a call of a consumer's Applier.
type handling struct {
	ref     Ref
	attempt int
}

// markInside marks the context of a consumer's Applier.
func markInside(ctx context.Context, ref Ref, attempt int) context.Context {
	return context.WithValue(readtoken.Without(ctx), handlingKey{}, handling{ref, attempt})
}

// Inside reports whether ctx belongs to a handler of the given consumer, which must not wait for itself.
func Inside(ctx context.Context, ref Ref) bool {
	inside, ok := ctx.Value(handlingKey{}).(handling)
	return ok && inside.ref == ref
}

// Attempt returns the number of the attempt that ctx belongs to, starting at 1. A run that was rolled back because
// another event of its batch failed does not count.
func Attempt(ctx context.Context) int {
	if inside, ok := ctx.Value(handlingKey{}).(handling); ok {
		return inside.attempt
	}
	return 1
}

// Start restricts the position that a [Beginner] may choose.
type Start struct {
	// Fixed reports that the consumer starts at its registered checkpoint and needs every later message.
	Fixed bool
	// Ceiling is the lowest position of Rebuild.Ceiling, or 0. A later start would skip events that no version of the
	// consumer has applied.
	Ceiling int64
}

// StartOf returns the restrictions for the call of [Beginner.Begin] that was given ctx.
func StartOf(ctx context.Context) Start {
	start, _ := ctx.Value(startKey{}).(Start)
	return start
}
