package saga

import (
	"cmp"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/saga/flow"
)

// Flow is a saga written as a state machine, for loops and branches that a [Process] cannot express. Each reaction is a
// pure function that takes the state and an input, records [Effects], and returns the new state. S is the state, with
// the same rules as in a Process.
//
// The start event is also passed to the reactions. An instance ends when a reaction calls [Effects.Complete] or
// [Effects.Compensated]. No reaction has an effect after that.
type Flow[S any] struct {
	// Name, Version, Events and Start have the same meaning as in a [Process].
	Name    string
	Version int
	Events  *eventstore.Catalog
	Start   Start[S]
	// Reactions handle the inputs. Several reactions to the same input are called in order.
	Reactions []Reaction[S]
	// Notifications names the commands and calls that need no undo, such as a mail or a query. Any other must be undone
	// before [Effects.Compensated], or the instance is stuck. An empty list declares that there are none.
	Notifications []string
	// StateUpcasters migrates the stored state, as in a [Process].
	StateUpcasters []eventstore.TypeOption
}

// Reaction is a pure function that handles one kind of input of a [Flow]. Create one with [React], [ReactKey],
// [ReactTimer], [ReactCall], [ReactReply] or [ReactCancel].
type Reaction[S any] struct {
	kind  reactionKind
	event reflect.Type
	key   *untypedKey
	name  string // of the timer or call
	run   func(S, reactionInput, *Effects) (S, error)

	// These are set only for a call.
	do, undo Command[S]
	refused  func(S, string, *Effects) S
	retry    Retry
}

// plan implements [reactionPlan].
func (r Reaction[S]) plan(state any, in reactionInput, fx *Effects) (any, error) {
	return r.run(state.(S), in, fx)
}

type reactionKind int

const (
	eventReaction reactionKind = iota + 1
	timerReaction
	replyReaction
	cancelReaction
	callReaction
)

type reactionInput struct {
	event   *eventstore.RecordedEvent
	payload any
	reply   Reply
}

// Reply is the result of a command that a [Flow] has sent.
type Reply struct {
	// Name is the name that was passed to Effects.Send or Effects.Undo, without its item.
	Name string
	// Item is the command's [Item], or "" if it has none.
	Item string
	// Undo is true if this is the result of an undo.
	Undo bool
	// Attempt numbers the commands of that name, from 1, whatever their items. Undos are numbered separately.
	Attempt int
	// Late is true if the flow was no longer waiting for this result: it has since replaced or undone the command, or
	// the command already had a result, possibly from an operator. A late reply says nothing about the latest command
	// of that name.
	//
	// A late success has taken effect in addition to its replacement. Unless its undo was already sent, the reaction
	// must compensate it. Use a command of another name, because Effects.Undo refers to the latest command, and then
	// call Effects.NothingToUndo.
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
	// ReplyRefused means that the handler rejected the command permanently. It has no known effect.
	ReplyRefused = flow.ReplyRefused
	// ReplyExpired means that the command never ran, and never will.
	ReplyExpired = flow.ReplyExpired
	// ReplyFailed means that the dispatcher gave up on the command. It has no effect in the store and never will, but
	// its external effects are unknown.
	//
	// A refusal arrives as ReplyFailed, with its code, if its handler has written something first or has used
	// bus.Permanent. If a handler that calls out refuses in any other way than with bus.Refuse, the instance is stuck.
	ReplyFailed = flow.ReplyFailed
)

// React returns a reaction to the events of type E that start the instance or that its commands caused. For an
// event that a user or another system causes, such as a cancellation, use [ReactKey].
//
// If such an event is appended to the stream that started the instance, and E has no ReactKey, the instance reports it by
// becoming stuck. The exception is an instance whose own commands have already caused an E in that stream.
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
	r := Reaction[S]{kind: timerReaction, name: name}
	if f != nil {
		r.run = func(s S, _ reactionInput, fx *Effects) (S, error) { return f(s, fx), nil }
	}
	return r
}

// ReactReply returns a reaction to the results of commands. In a flow without one, a success is noted in the history
// and any other result makes the instance stuck. An operator can retry a command that has failed or expired. It keeps
// its ID, and f is called again with its new result.
//
// If a command has since been replaced, undone or answered by an operator, f is called only for its success, with
// Reply.Late set. Its failure needs no handling, and is only noted in the history. The results of undos are always
// passed to f. The results of a [ReactCall] are not, except the success of its undo.
//
// If an undo does not succeed, the instance is stuck, unless f sends another or calls [Effects.NothingToUndo].
func ReactReply[S any](f func(S, Reply, *Effects) S) Reaction[S] {
	r := Reaction[S]{kind: replyReaction}
	if f != nil {
		r.run = func(s S, in reactionInput, fx *Effects) (S, error) { return f(s, in.reply, fx), nil }
	}
	return r
}

// ReactCancel returns a reaction to an operator's cancellation. A flow without one can be cancelled only while it is
// stuck. It then ends as compensated, and nothing is undone.
func ReactCancel[S any](f func(S, *Effects) S) Reaction[S] {
	r := Reaction[S]{kind: cancelReaction}
	if f != nil {
		r.run = func(s S, _ reactionInput, fx *Effects) (S, error) { return f(s, fx), nil }
	}
	return r
}

// Effects records the commands, timers and state changes of a [Reaction]. They take effect together when its
// transaction commits. Use an Effects only on the reaction's goroutine, and only until the reaction returns.
//
// An invalid effect makes the reaction fail after it returns, and blocks the event like any other error. Examples are a
// malformed name, a timer without a [ReactTimer] and a payload that the bus does not know.
type Effects struct {
	*recorder
	m    *flowMachine
	item string
	err  error
	end  flow.State
}

// Now returns the time of the reaction, in UTC. Use it instead of time.Now.
func (fx *Effects) Now() time.Time { return fx.now }

// Command returns the name of the command that caused the current event or reply. It returns "" if no command of this
// instance did.
func (fx *Effects) Command() string { return stepBase(fx.in.Origin.Step) }

// Item returns the [Item] of the command or call that caused the current event or result, or "" if it has none.
func (fx *Effects) Item() string { return fx.item }

// Send sends a command to the target to. The name identifies the command within the instance, and follows the rules for
// step names. Using a name again sends a new command with a new ID.
//
// A name has one open command: the flow must have heard its result or one of its events, or have undone it, before it
// uses the name again. Otherwise the effect is invalid. To have several commands open, give each an [Item].
func (fx *Effects) Send(name, to string, payload any) {
	name, item := fx.splitName(name)
	if fx.m.calls[name] != nil {
		fx.fail(fmt.Errorf("saga: %s: command %q: a ReactCall has that name: use Effects.Call, or another name", fx.i.Ref, name))
		return
	}
	if fx.ensureStep(name) == nil || !fx.makeRoomForSend(name, item, to) {
		return
	}
	s := fx.i.Step(name)
	*s = flow.Step{
		Name: name, Item: item, State: flow.Waiting, Intent: s.Intent + 1, UndoIntent: s.UndoIntent, Undoes: s.Undoes, BeganAt: fx.now, SentAt: fx.now,
	}
	fx.clearStuck(name)
	sent, err := fx.addCommand(flow.Command{Step: name, Direction: flow.Do, Intent: s.Intent}, to, payload)
	if err != nil {
		fx.fail(err)
		return
	}
	s.Sent = sent
	fx.note("sent", name, sent)
}

// Undo sends a command that compensates the latest command of that name and [Item]. Its handler finds the ID of that
// command in bus.CommandFrom(ctx).Undoes. If that command has not been executed yet, it never will be.
// If it only appends and has stored nothing, the undo succeeds without running.
//
// A command has one undo. A second is an invalid effect, unless the first has failed, or the reaction is to a late
// result or event of the command.
func (fx *Effects) Undo(name, to string, payload any) {
	name, item := fx.splitName(name)
	if s := fx.i.Step(name); s != nil && s.Call {
		fx.fail(fmt.Errorf("saga: %s: undo %q: it is a call: use Effects.UndoCall", fx.i.Ref, name))
		return
	}
	command, err := fx.commandToUndo(name, item, to)
	if err != nil {
		fx.fail(fmt.Errorf("saga: %s: undo %q: %w", fx.i.Ref, Item(name, item), err))
		return
	}
	undoes, condition := command.Intent, fx.undoCondition(command)
	s := fx.makeRoomForUndo(command)
	s.UndoIntent++
	s.State = flow.Undoing
	s.SentAt = fx.now
	s.Undoes, s.UndoIf = undoes, condition
	fx.clearStuck(name)
	sent, err := fx.addCommand(flow.Command{
		Step: name, Direction: flow.Undo, Intent: s.UndoIntent, Undoes: flow.CommandID(fx.i.Ref, name, flow.Do, undoes), UndoIf: condition,
	}, to, payload)
	if err != nil {
		fx.fail(err)
		return
	}
	s.Sent = sent
	fx.closeDo(name, undoes)
	fx.note("undo", name, sent)
}

// After sets a timer that calls the [ReactTimer] of that name after d. It replaces any timer of the same name.
// The duration until the zero time fails the reaction. For "never", set no timer, or pass the duration until [Never].
func (fx *Effects) After(name string, d time.Duration) {
	if len(fx.m.timers[name]) == 0 {
		fx.fail(fmt.Errorf("saga: %s: timer %q: nothing reacts to it: add a ReactTimer", fx.i.Ref, name))
		return
	}
	if slices.ContainsFunc(fx.fx.Timers, func(t flow.Timer) bool { return t.Name == name }) {
		fx.note("ignored", "", fmt.Sprintf("timer %q: the same reaction sets it again, so it fires only once", name))
	}
	if isUntilZeroTime(d) && checksTimes(fx.i) {
		fx.fail(fmt.Errorf(`saga: %s: timer %q: its duration is that until the zero time: pass 0 for "at once"; `+
			`for "never", set no timer, or pass the duration until saga.Never()`, fx.i.Ref, name))
		return
	}
	fx.setTimer(flow.Timer{Name: name, After: max(0, d), Description: "reacts to " + name})
}

// Cancel cancels a timer, which does not fire once the reaction has committed. Cancelling a timer that is not set, or
// has already fired, does nothing and is not reported. A name without a [ReactTimer] is noted in the history, because
// no such timer can exist.
func (fx *Effects) Cancel(name string) {
	if len(fx.m.timers[name]) == 0 {
		fx.note("ignored", "", fmt.Sprintf("cancel timer %q: it is not set, because it has no ReactTimer", name))
	}
	fx.cancelTimers(name)
}

// Complete ends the instance as completed, and cancels its timers.
//
// The commands and calls of this reaction still run, and so do all undos. If one of them fails, the instance is reopened as
// stuck, until an operator retries or answers the command. A command of an earlier reaction is closed: it does not run
// unless it has already begun. If such a call returns a result that the flow can no longer react to, the instance is
// reopened too. So is one that is stuck at an unusable result, or at a failed undo.
//
// Commands with an [Item] are not closed. They count as commands of this reaction.
func (fx *Effects) Complete() { fx.end = flow.Completed }

// Compensated ends the instance as compensated, and is otherwise like [Effects.Complete]. Call it when all of the
// instance's work has been undone, or with the last undos. It closes commands with an [Item] too, unless they are
// notifications.
//
// If a command or call of an earlier reaction has no undo, and has run or may have, the instance is reopened as stuck.
// That includes one whose result comes later. Exempt are [Flow.Notifications], and the commands for which a reaction has
// called [Effects.NothingToUndo].
func (fx *Effects) Compensated() { fx.end = flow.Compensated }

// Stuck reports that the instance needs an operator, with the given reason. It stays stuck until it sends a command of
// that name again, an operator answers that name, or it ends. If the name has several commands, and names no [Item], the
// report belongs to the one that the reaction is about, or else to the latest.
func (fx *Effects) Stuck(name, reason string) {
	name, item := fx.splitName(name)
	s := fx.ensureStep(name)
	if s == nil {
		return
	}
	if o := fx.in.Origin; item != "" {
		s = cmp.Or(fx.i.Step(flow.StepOfItem(fx.i.Steps, Item(name, item))), s)
	} else if flow.CommandName(o.Step) == name {
		s = fx.i.Step(flow.StepOf(fx.i.Steps, name, o.Direction, o.Intent))
	}
	fx.markStuck(cmp.Or(undoOf(fx.i, s), s).Name, flow.DeadLetter, reason)
}

// ensureStep returns the progress of the named command, and adds it if necessary. For an invalid name it fails the
// reaction and returns nil.
func (fx *Effects) ensureStep(name string) *flow.Step {
	if !stepNamePattern.MatchString(name) || flow.IsFinalStep(name) {
		fx.fail(fmt.Errorf("saga: %s: command %q: use 1 to 48 of a-z, 0-9 and dashes, and neither completed nor compensated", fx.i.Ref, name))
		return nil
	}
	if s := fx.i.Step(name); s != nil {
		return s
	}
	fx.i.Steps = append(fx.i.Steps, flow.Step{Name: name, BeganAt: fx.now})
	return fx.i.Step(name)
}

func (fx *Effects) fail(err error) { fx.err = cmp.Or(fx.err, err) }

// run calls reactions in order, and stops at the first error.
func (fx *Effects) run(reactions []reactionPlan, in reactionInput) error {
	for _, r := range reactions {
		state, err := r(fx.i.Data, in, fx)
		if err = errors.Join(err, fx.err); err != nil {
			return err
		}
		fx.i.Data = state
	}
	return nil
}
