package flow

import (
	"context"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/privacy/personal"
)

// Preparer encodes a command for the target to, which is empty if the payload identifies the target. An error counts as
// a failure of the definition, not of the database.
type Preparer interface {
	Prepare(ctx context.Context, to string, payload any) (Command, error)
}

// Machine is a compiled definition that has instances. Its methods are deterministic, apart from calls to prep, and
// safe for concurrent use on different instances. After an error the instance is in an undefined state, and must be
// discarded.
type Machine interface {
	Name() string
	Version() int
	Kind() string // "process", "flow", "after"
	// Types returns the sorted names of the event types that the machine reads.
	Types() []string
	// Decode returns the payload of an event of one of those types.
	Decode(e eventstore.RecordedEvent) (any, error)
	// Catalog returns the catalog with which the machine also reads renamed and split events, or nil.
	Catalog() *eventstore.Catalog
	// Starts reports whether the event is a start event, and returns the key of its instance.
	Starts(e *eventstore.RecordedEvent, payload any) (key string, ok bool, err error)
	// Keys returns the instance keys that the definition's Key functions map the event to.
	Keys(e *eventstore.RecordedEvent, payload any) ([]string, error)
	// Answers reports whether the event is routed by the command that caused it.
	Answers(e *eventstore.RecordedEvent) bool
	// Begin creates an instance. in.Event must be an event that Starts accepted.
	Begin(ctx context.Context, prep Preparer, ref Ref, in Input) (*Instance, Effects, error)
	// React applies an input to the instance, and returns the effects.
	React(ctx context.Context, prep Preparer, i *Instance, in Input) (Effects, error)
	// Encode returns the stored forms of Data, and of Steps with Extra.
	Encode(i *Instance) (data []byte, contentType string, progress []byte, err error)
	// Restore sets Data, Steps and Extra from their stored forms.
	Restore(i *Instance, data []byte, contentType string, progress []byte) error
	// Mismatch returns an error if the definition has changed, so that it cannot continue the instance.
	Mismatch(i *Instance) error
	// Awaits describes what the instance is waiting for, such as "an answer to take-payment (TakePayment to 42)".
	Awaits(i *Instance) string
	// Cancellable reports whether an operator may cancel the instance.
	Cancellable(i *Instance) bool
	// HasDeadline reports whether a timer limits the step's current wait.
	HasDeadline(s *Step) bool
}

// Reactor is a compiled definition without instances. It maps each event to commands.
type Reactor interface {
	Name() string
	Version() int
	Types() []string
	Decode(e eventstore.RecordedEvent) (any, error)
	Catalog() *eventstore.Catalog
	// Commands returns the commands for an event, or for one part of it. Their IDs come from [ReactorCommandID].
	Commands(ctx context.Context, prep Preparer, part EventPart) ([]Command, error)
}

// ReactorCommandID returns the ID of a reactor's nth command for an event, counting from 0. IDs are stored, so the
// derivation must not change.
func ReactorCommandID(reactor string, event uuid.UUID, n int) uuid.UUID {
	return CommandID(Ref{Saga: reactor, Key: event.String(), Run: 1}, "", Do, n+1)
}

// Trigger returns the ID from which a reactor derives its commands for an event. Two tenants can choose the same event ID,
// but never get the same result.
func Trigger(e *eventstore.RecordedEvent) uuid.UUID {
	if tenant := tenancy.Of(&e.EventData); tenant != "" {
		return uuid.NewSHA1(e.ID, []byte(tenant))
	}
	return e.ID
}

// AnswerMatcher is a machine that can tell which of an instance's commands an event may answer. Package sagatest uses it,
// because its events have no causation ID.
type AnswerMatcher interface {
	// AnsweredBy returns, in order, the names of the steps whose latest command an event of the given type may answer.
	AnsweredBy(i *Instance, eventType string) []string
}

// DelayedCommand is a state that holds an encoded command, which is encrypted separately.
type DelayedCommand interface {
	CommandData() []byte
	WithCommandData([]byte) DelayedCommand
}

// CheckCopies reports a personal value that a reaction copied to an untagged field of its state or commands.
func CheckCopies(event, state any, commands []Command) error {
	outputs := append(make([]any, 0, 4), state)
	for _, c := range commands {
		outputs = append(outputs, c.Payload)
	}
	return personal.CheckCopies(event, outputs...)
}
