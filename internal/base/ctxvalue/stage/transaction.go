package stage

import (
	"context"
	"time"

	"github.com/daybook-go/daybook/eventstore"
)

// Transaction executes one command of daybook.Transaction. W is *aggregate.Work, and decide returns a pointer to the result.
// now is the time in the command's fields, or zero. For a duplicate, decide gets that of the first call.
type Transaction[W any] func(ctx context.Context, now time.Time, decide func(ctx context.Context, w W, now time.Time) (any, error)) (Transacted, error)

// Transacted has the fields of bus.Reply that a [Transaction] sets.
type Transacted struct {
	Stream            eventstore.StreamID
	Version           eventstore.Version
	Token             eventstore.Token
	Result            any
	Attempts          int
	Repeated, Refused bool
}

type decidingKey struct{}

// Deciding returns the context for the function of a [Transaction], which must not load or write with it.
func Deciding(ctx context.Context) context.Context {
	return context.WithValue(ctx, decidingKey{}, true)
}

// WriteWhileDeciding explains why a write with a context of [Deciding] is refused.
const WriteWhileDeciding = "the function of a daybook.Transaction may run again or be rolled back, so it cannot write outside its Work: " +
	"use Repository.In, or register the command with daybook.Handle"

// IsDeciding reports whether ctx comes from [Deciding].
func IsDeciding(ctx context.Context) bool { return ctx.Value(decidingKey{}) != nil }
