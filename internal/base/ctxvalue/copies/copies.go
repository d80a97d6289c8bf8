// Package copies tells a projection which streams its handlers read, so that an erasure or a deletion also reaches the
// values that they copy. The link is the handler's context, so it does not depend on the store that is read.
package copies

import (
	"context"
	"time"

	"github.com/daybook-go/daybook/eventstore"
)

// Recorder receives the reads of a projection's handlers. It must be safe for concurrent use.
type Recorder interface {
	// NoteStream records a read of a stream of the category, and whether that may have personal fields.
	NoteStream(category string, personal bool)
	// NoteUntraced records a read that a rebuild would not repeat.
	NoteUntraced()
	// Handling describes the event that is being handled.
	Handling() Handling
}

// Handling describes the event of a handler. It is zero for a callback without an event.
type Handling struct {
	Position    eventstore.Position
	RecordedAt  time.Time
	Stream      eventstore.StreamID
	CausationID string
	// Inline is set if the handler runs in the transaction of the event's append.
	Inline bool
	// Inbox is set if Position belongs to the log of a publisher.
	Inbox bool
	// Past is nil if the handler reads the present.
	Past *Past
}

// HandlingOf returns the zero value outside a handler.
func HandlingOf(ctx context.Context) Handling {
	if r := From(ctx); r != nil {
		return r.Handling()
	}
	return Handling{}
}

// InInbox returns the context for an inbox's handler of the message at p. Its reads are not recorded.
func InInbox(ctx context.Context, p eventstore.Position) context.Context {
	return With(ctx, inboxMessage{p})
}

type inboxMessage struct{ position eventstore.Position }

func (inboxMessage) NoteStream(string, bool) {}
func (inboxMessage) NoteUntraced()           {}
func (m inboxMessage) Handling() Handling    { return Handling{Position: m.position, Inbox: true} }

type key struct{}

// With returns the context for the handlers whose reads r receives.
func With(ctx context.Context, r Recorder) context.Context { return context.WithValue(ctx, key{}, r) }

// From returns nil outside a handler.
func From(ctx context.Context) Recorder {
	r, _ := ctx.Value(key{}).(Recorder)
	return r
}

// Without returns the context for reads that do not count: those whose result the handler does not see, and those of a
// command, because a rebuild executes no commands.
func Without(ctx context.Context) context.Context {
	if From(ctx) == nil {
		return ctx
	}
	return With(ctx, nil)
}

// Uncut returns the context for a repository's load. The store then leaves out no event, because the repository chooses
// which of them it folds.
func Uncut(ctx context.Context) context.Context {
	if r := From(ctx); r != nil {
		return With(ctx, uncut{r})
	}
	return ctx
}

type uncut struct{ Recorder }

func (u uncut) Handling() Handling {
	h := u.Recorder.Handling()
	h.Past = nil
	return h
}
