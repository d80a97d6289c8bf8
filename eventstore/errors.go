package eventstore

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/daybook-go/daybook/internal/base/outage"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
)

// Match these errors with [errors.Is]. Use [errors.As] to get the details from the error types that they mention.
var (
	// ErrConflict means that a stream was not at the expected version. Reload the stream and decide again. See
	// [*ConflictError].
	ErrConflict = errors.New("eventstore: conflict")
	// ErrStreamNotFound means that the stream has no events.
	ErrStreamNotFound = errors.New("eventstore: stream not found")
	// ErrStreamClosed means that the stream accepts no more events. Treat it like a refusal by a domain rule. See
	// [*ClosedError].
	ErrStreamClosed = errors.New("eventstore: stream closed")
	// ErrStreamDeleted is the error of reading a deleted stream. It also matches [ErrStreamClosed].
	ErrStreamDeleted = fmt.Errorf("%w and deleted", ErrStreamClosed)
	// ErrUnknownType means that the catalog does not know an event's type. Deploy code that knows it. Do not skip the
	// event, or it is lost. See [*UnknownTypeError].
	ErrUnknownType = errors.New("eventstore: unknown event type")
	// ErrNewerVersion means that newer code wrote the payload. Retry after the deployment, or in another process. Do
	// not skip the event, or it is lost. See [*NewerVersionError].
	ErrNewerVersion = upcast.ErrNewerVersion
	// ErrInvalid means that an argument is invalid. Correct the field that the error names. See [*InvalidError].
	ErrInvalid = errors.New("eventstore: invalid input")
	// ErrBusy means that the database reported a lock timeout, a deadlock or a serialization failure, or that a
	// failover has lost part of a running read. Nothing was written. Retry the whole transaction.
	ErrBusy = errors.New("eventstore: busy")
	// ErrUnavailable means that the store's database is unreachable or cannot work: it is starting, stopping or read-only,
	// it has run out of disk space, memory or connections, or it ended a statement of the store with statement_timeout
	// or lock_timeout. Retry later. An append wrote nothing unless the error also matches [ErrUnconfirmed].
	// Workers wait for the database without counting an attempt.
	ErrUnavailable = outage.ErrUnavailable
	// ErrHistory means that a position or token comes from a different log, or that the log has lost commits.
	// Continuing would skip or repeat events, so stop and follow the remedy in [*HistoryError].
	ErrHistory = errors.New("eventstore: history changed")
	// ErrUnconfirmed means that a write may or may not be stored: the connection broke during the commit, or the wait for
	// a synchronous standby was cancelled, so that a failover can lose the write. Retry with the same idempotency key or
	// the same event IDs; see [Appender]. The retry succeeds only when the standby has the write. Without a key or IDs,
	// read the stream first.
	ErrUnconfirmed = outage.ErrUnconfirmed
	// ErrReusedID means that an append has the event IDs of an earlier append, but different events, content or
	// idempotency key. This is a bug in the caller.
	ErrReusedID = errors.New("eventstore: event ids used before with other content")
)

// IsRetryable reports whether err is [ErrConflict], [ErrBusy] or [ErrTenantMoved], so that reloading, deciding and
// appending again may succeed. It returns false for [ErrUnconfirmed], because that append may already be stored.
func IsRetryable(err error) bool {
	return errors.Is(err, ErrConflict) || errors.Is(err, ErrBusy) || errors.Is(err, ErrTenantMoved)
}

// ConflictError reports a stream that was not at the expected version. It matches [ErrConflict].
type ConflictError struct {
	Stream   StreamID
	Expected ExpectedVersion
	// Actual is the stream's version at the time of the append, or 0 if it had no events. It is the expected version
	// if the event that a command has read was lost, and another has taken its place.
	Actual Version
}

// Error returns the stream with its expected and actual version.
func (e *ConflictError) Error() string {
	if e.Actual > 0 && e.Expected == Exactly(e.Actual) {
		return fmt.Sprintf("eventstore: conflict on stream %q: version %d is now another event, as after a failover or restore: "+
			"retry the command", e.Stream, e.Actual)
	}
	return fmt.Sprintf("eventstore: conflict on stream %q: expected %s, found version %d", e.Stream, e.Expected, e.Actual)
}

// Is reports whether target is [ErrConflict].
func (e *ConflictError) Is(target error) bool { return target == ErrConflict }

// ClosedError reports an append to a stream that accepts no more events. It matches [ErrStreamClosed].
type ClosedError struct{ Stream StreamID }

// Error returns a message that names the stream.
func (e *ClosedError) Error() string { return fmt.Sprintf("eventstore: stream %q is closed", e.Stream) }

// Is reports whether target is [ErrStreamClosed].
func (e *ClosedError) Is(target error) bool { return target == ErrStreamClosed }

// UnknownTypeError reports a stored event whose type is not in the catalog. It matches [ErrUnknownType].
type UnknownTypeError struct {
	Type     string
	Stream   StreamID
	Version  Version
	Position Position
}

// Error returns a message that names the event and the remedy.
func (e *UnknownTypeError) Error() string {
	return fmt.Sprintf("eventstore: event type %q of stream %q version %d (position %s) is in no catalog: deploy the code that knows it",
		e.Type, e.Stream, e.Version, e.Position)
}

// Is reports whether target is [ErrUnknownType].
func (e *UnknownTypeError) Is(target error) bool { return target == ErrUnknownType }

// DecodeError reports a stored event whose payload this code cannot decode. Fix the Go type or add an upcaster, then
// retry. The message never includes the payload.
type DecodeError struct {
	Type     string
	Stream   StreamID
	Version  Version
	Position Position
	Err      error
}

// Error returns a message that names the event and the cause.
func (e *DecodeError) Error() string {
	return fmt.Sprintf("eventstore: decode %q of stream %q version %d (position %s): %v", e.Type, e.Stream, e.Version, e.Position, e.Err)
}

// Unwrap returns the cause.
func (e *DecodeError) Unwrap() error { return e.Err }

// NewerVersionError is the cause of a [*DecodeError] for a payload written by newer code. Its int fields Stored and Known
// are the payload's schema version and the newest one that this process reads. It matches [ErrNewerVersion].
type NewerVersionError = upcast.NewerVersionError

// InvalidError reports an invalid argument, with the reason and a remedy. Nothing was written. It matches [ErrInvalid].
type InvalidError struct {
	Field string
	// Value is the invalid value. The message quotes its first 80 bytes.
	Value  string
	Reason string
	Remedy string
}

// Error returns the field, value, reason and remedy.
func (e *InvalidError) Error() string {
	return fmt.Sprintf("eventstore: %s %s %s: %s", e.Field, quoteTruncated(e.Value), e.Reason, e.Remedy)
}

// Is reports whether target is [ErrInvalid].
func (e *InvalidError) Is(target error) bool { return target == ErrInvalid }

// HistoryError reports that the log is not the expected one, or has lost commits. It matches [ErrHistory].
type HistoryError struct {
	// Reason describes the mismatch.
	Reason string
	// Remedy tells an operator how to recover.
	Remedy string
}

// Error returns the reason and the remedy.
func (e *HistoryError) Error() string {
	return "eventstore: history changed: " + e.Reason + ": " + e.Remedy
}

// Is reports whether target is [ErrHistory].
func (e *HistoryError) Is(target error) bool { return target == ErrHistory }

// Size limits in bytes.
const (
	maxTypeName     = safetext.MaxTypeName
	maxMetadataText = 1 << 10
	maxHeaderText   = 8 << 10
)

// checkText rejects strings that PostgreSQL's text type cannot store, so that they fail before a transaction starts.
func checkText(field, text string) error {
	switch {
	case !utf8.ValidString(text):
		return &InvalidError{Field: field, Value: text, Reason: "is not valid UTF-8", Remedy: "encode it, for example as base64"}
	case strings.IndexByte(text, 0) >= 0:
		return &InvalidError{Field: field, Value: text, Reason: "contains a zero byte", Remedy: "remove or encode it"}
	}
	return nil
}

func checkEventText(field, text string, limit int) error {
	return checkSizedText(field, text, limit, "put large values into the payload")
}

func checkSizedText(field, text string, limit int, remedy string) error {
	if len(text) > limit {
		return &InvalidError{Field: field, Value: text, Reason: fmt.Sprintf("has %d bytes, more than %d", len(text), limit), Remedy: remedy}
	}
	return checkText(field, text)
}

func quoteTruncated(text string) string {
	const limit = 80
	if len(text) > limit {
		return strconv.Quote(text[:limit]) + "…"
	}
	return strconv.Quote(text)
}
