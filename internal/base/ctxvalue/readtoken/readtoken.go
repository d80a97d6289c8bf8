// Package readtoken carries the consistency tokens of an HTTP request to the reads that serve it. They travel in the
// context, because the application's functions lie between the two.
package readtoken

import (
	"context"
	"errors"
	"time"

	"github.com/daybook-go/daybook/eventstore"
)

// Request is a request that has sent a token. Its methods are safe for concurrent use.
type Request interface {
	// Tokens returns one token for each epoch.
	Tokens() []eventstore.Token
	// IsOwn reports whether the token is known to be of the store that the request was sent to.
	IsOwn(eventstore.Token) bool
	// Await calls read.Wait for each token, within the request's timeout. If it returns false and no error, the read
	// proceeds as if there were no token.
	Await(ctx context.Context, read Read) (reached bool, err error)
	// NoteOwnWait records that the program itself waits for the request's token on a [Read.Model]. Await then leaves that
	// model alone, because the program may have chosen to read it after a timeout.
	NoteOwnWait(model string)
}

// Read is a read that must reflect the tokens of its request.
type Read struct {
	// Model identifies the read model among those of the request.
	Model string
	// Lenient is set if the program accepts stale rows.
	Lenient bool
	// HoldsConnection is set if the reader still has a connection after the wait. It must not queue for admission then.
	HoldsConnection bool
	// Wait waits for one token. If the read model is behind, it returns a [*Behind].
	Wait func(context.Context, eventstore.Token) error
}

// ErrDenied is returned by Read.Wait if the database role may read rows, but not the progress of their view.
var ErrDenied = errors.New("the role lacks the privileges to wait for a token: " +
	`give it the grants of a reader, listed under "Database roles" in docs/operations/deployment.md`)

// Reason says why a read model has not reached a token.
type Reason uint8

// The reasons stand for projection.StaleError, StoppedError and ParkedError.
const (
	Stale Reason = iota
	Stopped
	Blocked
)

// Behind holds the parts of a failed wait that a client may see, for packages that cannot import package projection.
type Behind struct {
	Reason     Reason
	Projection string
	Want, Have eventstore.Position
	Missing    int64 // the maximum number of missing events, or -1
	Idle       bool
	State      string
	Since      time.Time
	RetryAfter time.Duration
	Err        error
}

func (e *Behind) Error() string { return e.Err.Error() }
func (e *Behind) Unwrap() error { return e.Err }

type key struct{}

// With returns a context whose reads wait for the tokens of r.
func With(ctx context.Context, r Request) context.Context { return context.WithValue(ctx, key{}, r) }

// From returns the request of ctx, or nil.
func From(ctx context.Context) Request {
	r, _ := ctx.Value(key{}).(Request)
	return r
}

// Without returns the context for code that a view may be waiting for, and that must therefore not wait for a view.
func Without(ctx context.Context) context.Context {
	if From(ctx) == nil {
		return ctx
	}
	return With(ctx, nil)
}
