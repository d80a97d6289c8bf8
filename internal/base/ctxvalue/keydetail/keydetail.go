// Package keydetail lets the command bus add a command's details, such as its target, to the request that package
// aggregate stores with an idempotency key. It also derives keys for the writes of retried functions.
package keydetail

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"slices"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/joined"
	"github.com/daybook-go/daybook/internal/base/forms"
)

// Key describes the idempotency key of a Handle or Transact call.
type Key struct {
	Name string
	// Inherited is set if the key was in the context before the handler was called.
	Inherited bool
	// HasRequest is set if the key was given with ForRequest.
	HasRequest bool
}

// Func returns the bytes to append to the request of a key, or nil. If they contain the command, it also returns the
// command's encodings.
type Func func(Key) ([]byte, forms.Encodings)

type contextKey struct{}

// Handler describes the run of a command's handler.
type Handler struct {
	Detail   Func
	Target   string
	Private  Private
	Attempt  *Attempt // may be nil
	Declared *Declared
	// Pure is set if Daybook has made the handler from a decision.
	Pure bool
	// Empty is set if the command must fail with [ErrVaried] instead of storing events; see [Write.TryEmpty].
	Empty bool
	// Tx is the caller's transaction if the command's key guards it. The bus then reports a duplicate itself. If Tx is
	// nil, that of an outer command applies.
	Tx joined.Tx
}

type command struct {
	Handler
	queued Queued
	fence  Fence
}

// With returns the context for the handler of a command.
func With(ctx context.Context, h Handler) context.Context {
	outer, _ := ctx.Value(contextKey{}).(command)
	if h.Tx == nil {
		h.Tx = outer.Tx
	}
	return context.WithValue(ctx, contextKey{}, command{Handler: h, fence: outer.fence})
}

// HandlerFrom returns the argument of [With], or the zero value outside a handler.
func HandlerFrom(ctx context.Context) Handler {
	c, _ := ctx.Value(contextKey{}).(command)
	return c.Handler
}

// Request returns the bytes that are compared when the key of a command is reused. A zero byte separates the type from
// the data, because a type name cannot contain one.
func Request(commandType string, data []byte) []byte {
	return slices.Concat([]byte(commandType), []byte{0}, data)
}

// Target returns the detail of a command whose target is not part of its payload. The format must not change, because
// its hash is stored.
func Target(target string) []byte { return []byte("\x00to\x00" + target) }

// Hash is the stored hash of a request. It reveals neither the request nor that two keys share one. Scope and key
// contain no zero byte.
func Hash(secret []byte, scope, key string, request []byte) []byte {
	mac := hmac.New(sha256.New, secret)
	mac.Write([]byte(scope + "\x00" + key + "\x00"))
	mac.Write(request)
	return mac.Sum(nil)
}
