package keydetail

import "reflect"

// Private describes an idempotency key that the bus generated and that no other call can use. A success needs no stored
// outcome under such a key, because no duplicate can ask for it.
type Private struct {
	// Key is empty if the command's key is not private.
	Key string
	// Retries is the number of times that the bus would run the handler again after an unconfirmed append. Without an
	// outcome, another run could apply the command twice, so the repository resends the append instead.
	Retries int
}

// Passive marks a bus middleware that leaves a generated key private. It must not hand the command to another
// dispatch, and must not call the next handler again after a success or an unconfirmed append.
//
// The mark is the code pointer of the result. Inlining would give each caller its own copy of that code.
//
//go:noinline
func Passive[H any](middleware func(H) H) func(H) H {
	return func(next H) H { return middleware(next) }
}

// Inert is like [Passive], for middleware that may also see a saga's local step. Such a command may never be sent, and
// its handler waits for the saga's commit. The middleware must leave no trace of it, and hold nothing while it waits.
//
//go:noinline
func Inert[H any](middleware func(H) H) func(H) H {
	return func(next H) H { return middleware(next) }
}

// IsPassive reports whether middleware is a result of [Passive] or [Inert].
func IsPassive[H any](middleware func(H) H) bool {
	return reflect.ValueOf(middleware).Pointer() == reflect.ValueOf(Passive[H](nil)).Pointer() || IsInert(middleware)
}

// IsInert reports whether middleware is a result of [Inert].
func IsInert[H any](middleware func(H) H) bool {
	return reflect.ValueOf(middleware).Pointer() == reflect.ValueOf(Inert[H](nil)).Pointer()
}
