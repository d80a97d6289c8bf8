// Package origin carries an HTTP request to the writes that its handler makes. The request travels in the context,
// because the application's router and handler lie between the two.
package origin

import (
	"context"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/covered"
)

// Request is what the writes of one request take from it.
type Request struct {
	// Keys gives keys to the commands that have none.
	Keys *Keys
	// Scope is the default scope of the commands, or "". Class is their default admission.Class.
	Scope string
	Class int
	// Begin returns the context for one command. The sender calls end once, and returns its error.
	Begin func(ctx context.Context) (_ context.Context, end func(Ending) error)
	// Check returns an error for a command that the request must not send.
	Check func(payload any) error
	// Conditional calls write with the version that the request's precondition requires, or with nil. It fails instead if
	// the write would ignore that precondition. versioned says that the handler has given the write a version itself.
	Conditional func(ctx context.Context, versioned bool, write func(*eventstore.ExpectedVersion) error) error
	// NoteWrite records what a repository or the store has done for the handler without a command.
	NoteWrite func(ctx context.Context, done *covered.Set, e Ending)
}

// Ending holds the result of a write. Its fields other than Err are those of bus.Reply.
type Ending struct {
	Err                       error
	Stream                    eventstore.StreamID
	Token                     eventstore.Token
	Repeated, Refused, Stored bool
	Code                      string
}

type key struct{}

// With returns a context whose writes belong to r.
func With(ctx context.Context, r *Request) context.Context { return context.WithValue(ctx, key{}, r) }

// From returns the request of ctx, or nil. It returns [ErrHidden] if ctx stands for a request but lacks its values.
func From(ctx context.Context) (*Request, error) {
	if r, isSet := ctx.Value(key{}).(*Request); isSet {
		return r, nil
	}
	if r, _ := Hidden(ctx).Value(key{}).(*Request); r != nil {
		return nil, ErrHidden
	}
	return nil, nil
}

// Without returns the context for code that does not write for the request, such as the handler of one of its commands.
func Without(ctx context.Context) context.Context {
	if r, _ := ctx.Value(key{}).(*Request); r == nil {
		return ctx
	}
	return With(ctx, nil)
}
