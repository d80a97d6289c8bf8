package saga

import (
	"reflect"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/flow"
)

// Flow is a saga written as a state machine, for loops and branches that a [Process] cannot express. Each reaction is a
// pure function that takes the state and an input, records [Effects], and returns the new state. S is the state, with
// the same rules as in a Process.
//
// The start event is also passed to the reactions. An instance ends when a reaction calls [Effects.Complete] or
// [Effects.Compensated], and ignores later inputs.
type Flow[S any] struct {
	// Name, Version, Events and Start have the same meaning as in a [Process].
	Name    string
	Version int
	Events  *eventstore.Catalog
	Start   Start[S]
	// Reactions handle the inputs. Several reactions to the same input are called in order.
	Reactions []Reaction[S]
	// StateUpcasters migrates the stored state, as in a [Process].
	StateUpcasters []eventstore.TypeOption
}

// Reaction is a pure function that handles one kind of input of a [Flow]. Create one with [React], [ReactKey],
// [ReactTimer], [ReactReply] or [ReactCancel].
type Reaction[S any] struct {
	kind  reactionKind
	event reflect.Type
	key   *untypedKey
	timer string
	run   func(S, reactionInput, *Effects) (S, error)
}

type reactionKind int

const (
	eventReaction reactionKind = iota + 1
	timerReaction
	replyReaction
	cancelReaction
)

type reactionInput struct {
	event   *eventstore.RecordedEvent
	payload any
	reply   Reply
}

// Reply is the result of a command that a [Flow] has sent.
type Reply struct {
	// Name is the name that was passed to Effects.Send or Effects.Undo.
	Name string
	// Undo is true if this is the result of an undo.
	Undo bool
	// Attempt numbers the commands of that name, from 1. Undos are numbered separately.
	Attempt int
	// Late is true if the flow was no longer waiting for this result: it has since sent another command or an undo of
	// that name, or the command already had a result, possibly from an operator. A late reply says nothing about the
	// latest command of that name.
	//
	// A late success has taken effect in addition to its replacement. Unless its undo was already sent, the reaction
	// must compensate it. Use a command of another name, because Effects.Undo refers to the latest command.
	Late bool
	// State is [ReplyDone], [ReplyRefused], [ReplyExpired] or [ReplyFailed].
	State        ReplyState
	Code, Reason string
}

// ReplyState is the kind of result that a command had.
type ReplyState = flow.ReplyState

// The results of a command.
const (
	// ReplyDone means that the command was executed.
	ReplyDone = flow.ReplyDone
	// ReplyRefused means that the handler rejected the command permanently. It had no effect.
	ReplyRefused = flow.ReplyRefused
	// ReplyExpired means that the command never ran, and never will.
	ReplyExpired = flow.ReplyExpired
	// ReplyFailed means that the dispatcher gave up on the command. It has no effect in the store and never will, but
	// its external effects are unknown.
	ReplyFailed = flow.ReplyFailed
)

// React returns a reaction to the events of type E that start the instance or that its commands caused.
func React[S, E any](f func(S, Event[E], *Effects) S) Reaction[S] {
	r := Reaction[S]{kind: eventReaction, event: reflect.TypeFor[E]()}
	if f != nil {
		r.run = func(s S, in reactionInput, fx *Effects) (S, error) {
			e, err := typedEvent[E](in.payload, in.event)
			if err != nil {
				return s, err
			}
			return f(s, e, fx), nil
		}
	}
	return r
}

// ReactKey returns a reaction to the events of type E that key maps to the instance, whatever caused them.
func ReactKey[S, E any](key Key[E], f func(S, Event[E], *Effects) S) Reaction[S] {
	r := React(f)
	k := key.key()
	r.key = &k
	return r
}

// ReactTimer returns a reaction to the named timer, which [Effects.After] sets.
func ReactTimer[S any](name string, f func(S, *Effects) S) Reaction[S] {
	r := Reaction[S]{kind: timerReaction, timer: name}
	if f != nil {
		r.run = func(s S, _ reactionInput, fx *Effects) (S, error) { return f(s, fx), nil }
	}
	return r
}

// ReactReply returns a reaction to the results of commands. In a flow without one, a success is noted in the history
// and any other result makes the instance stuck.
//
// If a command has since been replaced, undone or answered by an operator, f is called only for its success, with
// Reply.Late set. Its failure needs no handling, and is only noted in the history. The results of undos are always
// passed to f.
func ReactReply[S any](f func(S, Reply, *Effects) S) Reaction[S] {
	r := Reaction[S]{kind: replyReaction}
	if f != nil {
		r.run = func(s S, in reactionInput, fx *Effects) (S, error) { return f(s, in.reply, fx), nil }
	}
	return r
}

// ReactCancel returns a reaction to an operator's cancellation. A flow without one cannot be cancelled.
func ReactCancel[S any](f func(S, *Effects) S) Reaction[S] {
	r := Reaction[S]{kind: cancelReaction}
	if f != nil {
		r.run = func(s S, _ reactionInput, fx *Effects) (S, error) { return f(s, fx), nil }
	}
	return r
}
