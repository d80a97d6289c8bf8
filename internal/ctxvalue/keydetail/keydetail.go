// Package keydetail lets the command bus add a command's details, such as its target, to the request that package
// aggregate stores with an idempotency key. It also derives keys for the writes of retried functions.
package keydetail

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
)

// Key describes the idempotency key of a Handle or Transact call.
type Key struct {
	Name string
	// Inherited is set if the key was in the context before the handler was called.
	Inherited bool
	// HasRequest is set if the key was given with ForRequest.
	HasRequest bool
}

// Func returns the bytes to append to the request of a key, or nil.
type Func func(Key) []byte

type contextKey struct{}

type command struct {
	detail   Func
	target   string
	private  Private
	attempt  *Attempt
	queued   Queued
	declared *Declared
	fence    Fence
}

// With returns the context for the handler of a command that is addressed to target. attempt may be nil.
func With(ctx context.Context, f Func, target string, private Private, attempt *Attempt, declared *Declared) context.Context {
	return context.WithValue(ctx, contextKey{}, command{detail: f, target: target, private: private, attempt: attempt, declared: declared, fence: fenceFrom(ctx)})
}

// From returns the Func that was passed to [With], or nil outside a handler.
func From(ctx context.Context) Func {
	c, _ := ctx.Value(contextKey{}).(command)
	return c.detail
}

// TargetFrom returns the target of the handler's command, or "".
func TargetFrom(ctx context.Context) string {
	c, _ := ctx.Value(contextKey{}).(command)
	return c.target
}

// PrivateFrom returns the private key of the handler's command, or the zero value.
func PrivateFrom(ctx context.Context) Private {
	c, _ := ctx.Value(contextKey{}).(command)
	return c.private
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
