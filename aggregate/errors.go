package aggregate

import (
	"errors"
	"fmt"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/outage"
	"github.com/daybook-go/daybook/internal/base/sentinel"
	"github.com/daybook-go/daybook/internal/privacy/personal"
)

var (
	// ErrExists means that [Member.Create] found an aggregate that already has events. See [ExistsError].
	ErrExists = errors.New("aggregate: exists already")
	// ErrMisuse means that a [Work], a [Member] or an option was used incorrectly. It indicates a bug in the calling
	// code, which the error's text describes. Nothing was written.
	ErrMisuse = errors.New("aggregate: invalid use of a unit of work")
	// ErrVersion means that the aggregate is not at the version that [IfVersion] requires. See [VersionError].
	ErrVersion = errors.New("aggregate: version mismatch")
	// ErrRefused means that an earlier call with the same idempotency key was refused. See [RefusedError].
	ErrRefused = errors.New("aggregate: command was already refused")
	// ErrExpired means that the command's deadline passed before it was executed. See [ExpiredError].
	ErrExpired = errors.New("aggregate: expired")
	// ErrDuplicate means that a write in a caller's transaction has succeeded earlier, and was not stored again. Roll
	// back, because the transaction's other statements are repeats too. The call also returns the first result.
	ErrDuplicate = sentinel.ErrDuplicate
)

// ExistsError reports that [Member.Create] found an existing aggregate. It matches [ErrExists]. Nothing was written.
type ExistsError struct {
	Stream eventstore.StreamID
	// Version is the version of the existing aggregate.
	Version eventstore.Version
}

// Error names the aggregate and its version.
func (e *ExistsError) Error() string {
	return fmt.Sprintf("aggregate: %s exists already, at version %d", e.Stream, e.Version)
}

// Is reports whether target is [ErrExists].
func (e *ExistsError) Is(target error) bool { return target == ErrExists }

// VersionError reports that an aggregate is not at the expected version. It matches [ErrVersion]. Nothing was written
// and no outcome is stored, so the caller may retry with the same idempotency key and another version.
type VersionError struct {
	Stream eventstore.StreamID
	Want   eventstore.ExpectedVersion
	// Have is the aggregate's version, or 0 if it does not exist.
	Have eventstore.Version
}

// Error names the aggregate and both versions.
func (e *VersionError) Error() string {
	return fmt.Sprintf("aggregate: %s is at version %d, not at %s", e.Stream, e.Have, e.Want)
}

// Is reports whether target is [ErrVersion].
func (e *VersionError) Is(target error) bool { return target == ErrVersion }

// RefusedError is returned for a duplicate of a refused command, and holds the stored refusal. It matches [ErrRefused].
// It also matches the original error if that was declared with [Refuses]. Nothing was written.
type RefusedError struct {
	// Code is the code declared with [Refuses], or empty if the error was not declared.
	Code string
	// Text is the text of the original error.
	Text string
	// At is the time at which the refusal was stored.
	At time.Time

	sentinel error
}

// Error returns the text of the original error.
func (e *RefusedError) Error() string {
	if e.Text == "" {
		return ErrRefused.Error()
	}
	return e.Text
}

// Is reports whether target is [ErrRefused] or matches the declared error.
func (e *RefusedError) Is(target error) bool {
	return target == ErrRefused || e.sentinel != nil && errors.Is(e.sentinel, target)
}

// ExpiredError reports that a command was not executed and never will be, because its key has expired. It
// matches [ErrExpired]. To try again, send the command with a new key.
type ExpiredError struct {
	Scope, Key string
	// At is the time at which the expiry was stored.
	At time.Time
}

// Error names the command's key.
func (e *ExpiredError) Error() string {
	return fmt.Sprintf("aggregate: the command with key %q expired: it was not executed and will not be", e.Key)
}

// Is reports whether target is [ErrExpired].
func (e *ExpiredError) Is(target error) bool { return target == ErrExpired }

// transientError marks an error that a retry may resolve.
type transientError struct{ err error }

func (e *transientError) Error() string { return e.err.Error() }
func (e *transientError) Unwrap() error { return e.err }

// Transient marks an error as temporary, such as the timeout of another service. A transient error is never stored as
// the outcome of a command, so the caller can retry with the same idempotency key. The result wraps err and has the
// same text. Transient returns nil if err is nil.
func Transient(err error) error {
	if err == nil {
		return nil
	}
	return &transientError{err}
}

// IsTransient reports whether err is marked by [Transient] or matches [eventstore.ErrNewerVersion],
// [eventstore.ErrUnknownType], [eventstore.ErrTagsNotReady], [eventstore.ErrUnavailable] or privacy.ErrUnavailable.
// Network failures and outages of any PostgreSQL server are also transient.
func IsTransient(err error) bool {
	_, marked := errors.AsType[*transientError](err)
	return marked || errors.Is(err, eventstore.ErrNewerVersion) || errors.Is(err, eventstore.ErrUnknownType) ||
		errors.Is(err, eventstore.ErrTagsNotReady) || errors.Is(err, personal.ErrUnavailable) || outage.Suspected(err)
}

// retryableError marks a store error after which the command is retried. An error that a decision returns is never
// wrapped in it, so a decision that returns a conflict of its own is not retried.
type retryableError struct{ err error }

func (e *retryableError) Error() string { return e.err.Error() }
func (e *retryableError) Unwrap() error { return e.err }

// storeError marks a store error that is not retried. If a decision returns one from a nested command, it does not
// count as a refusal.
type storeError struct {
	operation string
	err       error
}

func (e *storeError) Error() string { return fmt.Sprintf("aggregate: %s: %v", e.operation, e.err) }
func (e *storeError) Unwrap() error { return e.err }

func wrapStoreError(operation string, err error) error {
	if eventstore.IsRetryable(err) && !errors.Is(err, eventstore.ErrUnconfirmed) {
		return &retryableError{err}
	}
	return &storeError{operation, err}
}

func misuse(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrMisuse, fmt.Sprintf(format, args...))
}
