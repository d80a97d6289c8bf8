package bus

import (
	"errors"
	"fmt"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/aggregate"
)

var (
	// ErrUnknownCommand means that no handler is registered for the command. See [UnknownCommandError].
	ErrUnknownCommand = errors.New("bus: unknown command")
	// ErrInvalidCommand means that the command is unreadable, wrongly addressed or invalid. See [InvalidCommandError].
	ErrInvalidCommand = errors.New("bus: invalid command")
	// ErrForbidden means that the sender is not allowed to send the command. See [ForbiddenError].
	ErrForbidden = errors.New("bus: forbidden")
	// ErrKeyUnused means that a handler succeeded without using the idempotency key. See [KeyUnusedError].
	ErrKeyUnused = errors.New("bus: idempotency key not used")
	// ErrExpired means that the command's deadline passed before it started. It is [aggregate.ErrExpired]. The error is
	// an [*ExpiredError], or an [*aggregate.ExpiredError] if a command that expired earlier is sent again.
	ErrExpired = aggregate.ErrExpired
	// ErrDuplicate means that a command in a caller's transaction has succeeded earlier. It is
	// [aggregate.ErrDuplicate]. See [DuplicateError].
	ErrDuplicate = aggregate.ErrDuplicate
)

// DuplicateError reports that a command in a caller's transaction has succeeded, or was queued, earlier. It is an error
// so that the transaction rolls back, because its other statements are repeats too. The request itself is done, so
// answer it as the first one was answered. The error matches [ErrDuplicate].
type DuplicateError struct {
	Type string
	// Reply is the first reply, with Repeated set. For a queued command it has nothing else.
	Reply Reply
	// Operation is the ID of a queued command's operation, and zero for a command that was sent.
	Operation uuid.UUID
}

// Error names the command and the remedy.
func (e *DuplicateError) Error() string {
	return fmt.Sprintf("bus: command %s: %v", quoteShort(e.Type), ErrDuplicate)
}

// Is matches [ErrDuplicate].
func (e *DuplicateError) Is(target error) bool { return target == ErrDuplicate }

// UnknownCommandError reports a command without a handler. It matches [ErrUnknownCommand].
type UnknownCommandError struct {
	// Type is the wire name. It is empty if the payload's Go type is not registered.
	Type string
	// GoType is the Go type of the payload, if there was one.
	GoType string
	reason string
}

func noHandlerError(wireName string) error {
	return &UnknownCommandError{Type: wireName, reason: "register one with bus.Handle or daybook.Command, or deploy the code that has it"}
}

// Error names the command and the remedy.
func (e *UnknownCommandError) Error() string {
	if e.Type == "" {
		return fmt.Sprintf("bus: no handler for a payload of type %s: %s", e.GoType, e.reason)
	}
	return fmt.Sprintf("bus: no handler for command %s: %s", quoteShort(e.Type), e.reason)
}

// Is matches [ErrUnknownCommand].
func (e *UnknownCommandError) Is(target error) bool { return target == ErrUnknownCommand }

// InvalidCommandError reports a command that cannot be encoded or decoded, has an invalid address, or fails validation.
// The command was not executed, and retrying it unchanged fails again. The error matches [ErrInvalidCommand].
type InvalidCommandError struct {
	Type string
	ID   uuid.UUID
	// Err is the cause, such as the error of the payload's Validate method.
	Err error
}

// Error names the command and the cause.
func (e *InvalidCommandError) Error() string {
	return fmt.Sprintf("bus: command %s is not valid: %v", commandLabel(e.Type, e.ID), e.Err)
}

// Is matches [ErrInvalidCommand].
func (e *InvalidCommandError) Is(target error) bool { return target == ErrInvalidCommand }

// Unwrap returns the cause.
func (e *InvalidCommandError) Unwrap() error { return e.Err }

// ForbiddenError reports a command that [Authorize] rejected. The command was not executed. The error matches
// [ErrForbidden].
type ForbiddenError struct {
	Type string
	ID   uuid.UUID
	// Actor and Tenant come from the command's metadata.
	Actor, Tenant string
	// Err is the error of the authorization check.
	Err error
}

// Error names the command, the sender and the cause.
func (e *ForbiddenError) Error() string {
	return fmt.Sprintf("bus: command %s is forbidden for actor %q of tenant %q: %v", commandLabel(e.Type, e.ID), e.Actor, e.Tenant, e.Err)
}

// Is matches [ErrForbidden].
func (e *ForbiddenError) Is(target error) bool { return target == ErrForbidden }

// Unwrap returns the cause.
func (e *ForbiddenError) Unwrap() error { return e.Err }

// ExpiredError reports a command whose deadline passed before it started. The command was not executed, and under
// [Idempotent] it never will be. To try again, send a new command with a new key. The error matches [ErrExpired].
type ExpiredError struct {
	Type     string
	ID       uuid.UUID
	Deadline time.Time
	// At is the time at which the command was found to be late.
	At time.Time
}

// Error names the command and how late it was.
func (e *ExpiredError) Error() string {
	return fmt.Sprintf("bus: command %s expired and was not executed: its deadline %s had passed by %s",
		commandLabel(e.Type, e.ID), e.Deadline.UTC().Format(time.RFC3339Nano), e.At.Sub(e.Deadline))
}

// Is matches [ErrExpired].
func (e *ExpiredError) Is(target error) bool { return target == ErrExpired }

// PanicError reports a panic in a handler, a middleware or a method of a payload. The bus remains usable. The command's
// idempotency key stays unused, unless an outcome was stored before the panic.
//
// The stack trace goes only to the App's logger. The panic value may contain payload data, so the error's text omits it.
// The log has only the value's type, and the text of a [runtime.Error].
type PanicError struct {
	// Type and ID identify the command.
	Type string
	ID   uuid.UUID
	// Value is the argument of panic.
	Value any
}

// Error names the command.
func (e *PanicError) Error() string {
	return fmt.Sprintf("bus: command %s panicked: the log has the stack", commandLabel(e.Type, e.ID))
}

// KeyUnusedError reports a handler that succeeded without using the command's idempotency key. This is a bug in the
// handler: its effects have happened, and a repeat would cause them again. The error matches [ErrKeyUnused].
type KeyUnusedError struct {
	Type string
	ID   uuid.UUID
}

// Error names the command and the remedy.
func (e *KeyUnusedError) Error() string {
	return fmt.Sprintf("bus: command %s succeeded without using its idempotency key, so a repeat would do it again: "+
		"call Repository.Handle or aggregate.Transact with the handler's context, or declare the type bus.WithoutKey()", commandLabel(e.Type, e.ID))
}

// Is matches [ErrKeyUnused].
func (e *KeyUnusedError) Is(target error) bool { return target == ErrKeyUnused }

func commandLabel(wireName string, id uuid.UUID) string {
	if id == uuid.Nil {
		return quoteShort(wireName)
	}
	return quoteShort(wireName) + " " + id.String()
}

// quoteShort quotes untrusted text, truncated to 128 bytes.
func quoteShort(text string) string {
	const limit = 128
	if len(text) > limit {
		return fmt.Sprintf("%q…", text[:limit])
	}
	return fmt.Sprintf("%q", text)
}
