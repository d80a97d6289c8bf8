// Package conduct lets a bus middleware declare what it does with a command.
//
// A bus.Middleware is a function, so it has no field for the declaration. Calling it to ask would run an application's
// code, and a middleware that wraps a declared one would pass the question on. Go offers one other fact about a
// function, its code pointer. [Declare] therefore wraps the middleware in one function per level, and [Of] recognizes
// that function. Any other function is [Unknown], which can cost speed but is always correct.
package conduct

import "reflect"

// Level is what a middleware promises. Each level includes the promises of the lower ones, except Keying.
type Level int

const (
	// Unknown middleware promises nothing.
	Unknown Level = iota
	// Passive middleware leaves a generated key private. It must not hand the command to another dispatch, and must not
	// call the next handler again after a success or an unconfirmed append.
	Passive
	// Keying middleware is Passive, and gives the command's key to the next handler. Only bus.Idempotent has exactly this
	// level. A bus may also put it in front of a handler of its own.
	Keying
	// Inert middleware may also see a saga's local step. Such a command may never be sent, and its handler waits for the
	// saga's commit. The middleware must leave no trace of it, and hold nothing while it waits.
	Inert
)

// SharesKeys reports whether the middleware might send a command again under its generated key.
func (l Level) SharesKeys() bool { return l < Passive }

// ActsOnLocalSteps reports whether the middleware could act on a local step that is never sent.
func (l Level) ActsOnLocalSteps() bool { return l < Inert }

// Declare returns middleware that behaves like m, and for which [Of] returns level. H is bus.Handler.
//
// Inlining would give each caller its own copy of the wrappers, with other code pointers.
//
//go:noinline
func Declare[H any](level Level, m func(H) H) func(H) H {
	switch level {
	case Passive:
		return func(next H) H { return m(next) }
	case Keying:
		return func(next H) H { return m(next) }
	case Inert:
		return func(next H) H { return m(next) }
	default:
		return func(next H) H { return m(next) }
	}
}

// Of returns the level that m was declared with. It does not call m.
func Of[H any](m func(H) H) Level {
	code := reflect.ValueOf(m).Pointer()
	// The lowest level comes first, in case a linker merges the wrappers.
	for level := Unknown; level <= Inert; level++ {
		if code == reflect.ValueOf(Declare[H](level, nil)).Pointer() {
			return level
		}
	}
	return Unknown
}
