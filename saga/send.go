package saga

import "reflect"

// Command builds a command from the saga's state at the time of sending. Create one with [Send]. The zero value sends
// nothing. It is immutable and safe for concurrent use.
type Command[S any] struct {
	payload reflect.Type
	build   func(S) (to string, payload any)
}

// Send returns a Command that calls f, a pure function of the state and usually a method:
//
//	func (s State) pay() (string, TakePayment) { return s.Account, TakePayment{s.Order, s.Cents} }
//
//	Send: saga.Send(State.pay)
//
// The first result is the command's target on the bus. Commands with the same target are executed in order. It may be
// empty if the payload identifies the target. The type C must be registered with the bus.
//
// # Command IDs
//
// A command's ID derives from the saga, key, run, step, direction (do or undo) and intent. The intent is a counter that
// increases only when the previous command definitely had no effect, or was undone. A resent command has the same ID
// and the stored payload, whatever the state is by then. Once a step is over, dispatchers do not execute its command,
// even if it is redriven from a dead letter.
//
// # Idempotent handlers
//
// On a bus with the Idempotent middleware, which App installs, a handler appends its events once per command ID. A
// handler with external effects should pass the command's ID to the provider as the idempotency key. A receiver outside
// the store must remember results by command ID for as long as the step may resend.
//
// A saga may outlast the store's idempotency keys (postgres.Config.KeepKeys). Its own rows hold the results of its
// commands until Config.KeepEnded after it ends. Dispatchers skip a command that has a result there, is closed, or has
// no row. The store retains a command's key until a dispatcher has recorded the result. A command can therefore take
// effect twice only if an operator resends it after its key has expired and before any manager has processed that
// result.
func Send[S, C any](f func(S) (to string, command C)) Command[S] {
	c := Command[S]{payload: reflect.TypeFor[C]()}
	if f != nil {
		c.build = func(s S) (string, any) {
			to, payload := f(s)
			return to, payload
		}
	}
	return c
}

func (c Command[S]) isSet() bool { return c.payload != nil }
