package saga

import (
	"reflect"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/saga/flow"
)

const (
	defaultUndoDeadline = time.Hour
	defaultUndoAttempts = 5
)

// Process is a saga that runs a list of steps in order. If a step is refused, misses its deadline or uses up its
// attempts, the process compensates: it undoes the steps in reverse order of completion, each after the previous undo
// is confirmed. A step whose outcome is unknown is undone too. See [Step.Optional] for steps that may be left out,
// and [Step.Steps] for branches.
//
// If a step succeeds after it was given up, its answer is applied to the state and the step is undone again, even if
// the instance has ended. If the late success belongs to an attempt that another has replaced, one undo is sent for it.
// Only the dispatcher retries that undo, after which it becomes a dead letter. If it is refused, or the step has neither
// Undo nor NothingToUndo and may have taken effect twice, the instance is stuck until an operator answers.
//
// S is the state: a struct that [eventstore.Msgpack] can store without loss. It must not share memory with values that
// the definition's functions change later. The whole state is written at each reaction, so keep it small, and store IDs
// instead of documents.
type Process[S any] struct {
	// Name identifies the saga in the store. It has 1 to 40 lowercase letters, digits and dashes, starts with a letter,
	// and does not end in "-replies".
	Name string
	// Version numbers the definition, from 1. Raise it when you add, remove, rename or move steps, or change their
	// answers, their nesting or their Optional. Correcting a function needs no new version. Running instances keep the
	// version that they started with.
	Version int
	// Events is the catalog of the event types that the saga reads.
	Events *eventstore.Catalog
	// Start declares the events that start an instance.
	Start Start[S]
	// Steps are run in order.
	Steps []Step[S]
	// Completed and Compensated are optional final commands, which report the result to the aggregate concerned.
	// Completed is sent when all steps are done, and Compensated when all are undone.
	Completed, Compensated Command[S]
	// OnCompensation optionally returns the state after the process has decided to compensate, so that Compensated can say
	// why. It is called once, whatever the cause, and must be pure. The undos are built afterwards, so it must keep what
	// they need.
	OnCompensation func(state S, cause Cause) S
	// CancelOn lists the events that ask to cancel an instance, each matched with [OnKey]. Its fold is applied, and the
	// instance compensates. If the pivot is done or all steps are, it sends CancelRefused instead. While a pivot that
	// cannot be undone is in progress, the request waits for its outcome. Further requests are only noted in the history.
	CancelOn []Answer[S]
	// CancelRefused is the command that answers a request that comes too late, for example by offering a return. It is
	// sent once, even if the instance has completed, and is retried like a final command. Leave it out if there is nobody
	// to tell. The history and [Progress.CancelRefused] show such a request in either case.
	CancelRefused Command[S]
	// UndoRetry is the retry policy for undo commands, as [Step.Retry] is for steps. By default, the saga sends up to 5
	// commands with a backoff from 1 s to 60 s, and the dispatcher retries each by its own policy.
	UndoRetry Retry
	// UndoDeadline is how long undoing one step may take before the instance is reported as stuck. Default 1 h.
	UndoDeadline time.Duration
	// StateUpcasters migrates the stored state of running instances after S has changed. The steps are
	// [eventstore.RenameField], [eventstore.DropField] and [eventstore.Upcast]. They count versions of the state from 1,
	// independently of Version. Adding a field needs none.
	//
	// An instance whose state might be misread, or is newer than the code, buffers its inputs and is reported as stuck. It
	// continues when a process that can read it runs.
	StateUpcasters []eventstore.TypeOption
}

// Start declares the events that start an instance, and its initial state. Create one with [StartOn], [StartOnEach],
// [StartOnKey] or [StartOnAny].
type Start[S any] struct{ on []starter[S] }

type starter[S any] struct {
	event  reflect.Type
	source flow.KeySource
	key    *untypedKey // nil to use the ID of the event's stream
	second secondStart
	begin  eventReader[S]
}

// StartOn starts an instance for the stream of an event of type E. The function begin returns its initial state. The
// instance key is the ID of that stream. If one stream can ask for several instances at a time, use [StartOnEach].
//
// A key has at most one active run. A start event that arrives during that run is held, unless a [ReactKey] routes it to
// the run or the start has [Start.KeepFirst]. The run goes on, and the event is listed as stuck until an operator starts or
// drops it. After the run ends, the next start event begins a new run with a new state, and the old history is retained.
// The same event never starts two runs.
func StartOn[S, E any](begin func(Event[E]) S) Start[S] {
	s := starter[S]{event: reflect.TypeFor[E](), source: flow.KeyFromStream, begin: readEvent(begin)}
	return Start[S]{on: []starter[S]{s}}
}

// StartOnKey is like [StartOn], but takes the instance key from key. An event with an empty key starts no instance.
func StartOnKey[S, E any](begin func(Event[E]) S, key Key[E]) Start[S] {
	s := StartOn(begin)
	k := key.key()
	s.on[0].key = &k
	s.on[0].source = flow.KeyFromFunction
	return s
}

// StartOnEach gives each event of type E an instance of its own, such as each payout of an account. The instances of one
// stream run concurrently. The instance key is the event's ID as text. If answers name the work by another ID, use
// [StartOnKey] with that.
func StartOnEach[S, E any](begin func(Event[E]) S) Start[S] {
	s := StartOnKey(begin, KeyOf(func(e Event[E]) string { return e.ID.String() }))
	s.on[0].source = flow.KeyFromEvent
	return s
}

// StartOnAny combines several starts, so that any of their events starts an instance.
func StartOnAny[S any](starts ...Start[S]) Start[S] {
	var all Start[S]
	for _, s := range starts {
		all.on = append(all.on, s.on...)
	}
	return all
}
