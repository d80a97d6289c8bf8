package consumer

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/app/instrument"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/worker/crash"
	"github.com/daybook-go/daybook/internal/worker/lease"
	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/internal/worker/retry"
)

// The names of the error types in this file are hashed into the fingerprints of stored dead letters. Do not rename or
// move them.

var (
	// ErrInterrupted is returned by an [Applier] that leaves its events to the next lease term. No event is at fault.
	ErrInterrupted = errors.New("consumer: asked to end")
	// ErrHandOver is returned by an [Applier] that leaves its events to another process. The worker releases its lease,
	// and calls Spec.StandbyReason before it acquires it again.
	ErrHandOver = errors.Join(ErrInterrupted, lease.ErrHandOver)
)

// EventError reports the index of the event at which an [Applier] has failed.
type EventError struct {
	Index int
	Err   error
}

func (e *EventError) Error() string { return e.Err.Error() }

// Unwrap returns the cause.
func (e *EventError) Unwrap() error { return e.Err }

// HandlerError reports an event that a consumer cannot apply. Its text never includes the payload.
type HandlerError struct {
	Consumer string
	Version  int
	// Event is the failing event without its payload.
	Event    eventstore.RecordedEvent
	Attempts int
	Err      error
}

func (e *HandlerError) Error() string {
	return fmt.Sprintf("consumer: %q version %d failed %d times at %q of stream %q version %d (position %s): %v",
		e.Consumer, e.Version, e.Attempts, e.Event.Type, e.Event.Stream, e.Event.Version, e.Event.Position, e.Err)
}

// Unwrap returns the cause.
func (e *HandlerError) Unwrap() error { return e.Err }

// handlerError returns a [*HandlerError]. The log gets its text without the value of a panic, and without the cause if e
// has personal fields.
func (w *Worker) handlerError(e eventstore.RecordedEvent, attempts int, err error) error {
	var placeholder string
	if parking.PanicOf(err) != nil {
		placeholder = parking.ReasonOf(err)
	}
	placeholder = personal.LoggableStop(e.Data, placeholder)
	e.Data = nil
	failure := &HandlerError{Consumer: w.spec.Name, Version: w.spec.Version, Event: e, Attempts: attempts, Err: err}
	if placeholder == "" {
		return failure
	}
	logged := *failure
	logged.Err = errors.New(placeholder)
	return &lease.RedactedError{Err: failure, Log: logged.Error()}
}

// ShutdownError names the consumers whose handlers did not return in time. Their goroutines still run, but cannot
// commit, and their leases are free.
type ShutdownError struct{ Consumers []string }

func (e *ShutdownError) Error() string {
	return fmt.Sprintf("consumer: shut down: handlers of %s ignore the end of their context and still run: make them return when ctx ends",
		strings.Join(e.Consumers, ", "))
}

// NewShutdownError turns the result of [lease.Run] into nil or a [*ShutdownError].
func NewShutdownError(hung []string) error {
	if len(hung) == 0 {
		return nil
	}
	return &ShutdownError{Consumers: hung}
}

// stopError is a [lease.StopError] with the type name that stored fingerprints contain.
type stopError struct{ lease.StopError }

// Stop wraps err so that it ends the consumer until it is run again. Use it for errors that waiting cannot fix.
func Stop(err error) error { return &stopError{lease.StopError{Err: err}} }

// failedError reports an attempt that has failed because of an event or its handler.
type failedError struct {
	index    int // of the event; -1 if it is unknown
	kind     eventstore.FailureKind
	err      error
	timedOut bool
}

func (e *failedError) Error() string { return e.err.Error() }
func (e *failedError) Unwrap() error { return e.err }

// at returns a copy of e with another index.
func (e *failedError) at(index int) *failedError {
	return &failedError{index, e.kind, e.err, e.timedOut}
}

// stillRunsError reports an abandoned handler.
type stillRunsError struct{ limit time.Duration }

func (e *stillRunsError) Error() string {
	return fmt.Sprintf("handler still runs: it ignores the end of its context, which came "+afterTimeout, e.limit)
}

// HungOrKilled reports whether a dead letter's last attempt hung, or killed its process. It takes the stored handler and
// fingerprint, because an erasure may have replaced the errors.
func HungOrKilled(handler, fingerprint string) bool {
	return fingerprint == retry.Fingerprint(handler, eventstore.Permanent, crash.ErrKilled) ||
		fingerprint == retry.Fingerprint(handler, eventstore.Transient, &stillRunsError{DefaultTimeout}) // any limit has this fingerprint
}

// afterTimeout ends the text of a handler that was too slow or hangs.
const afterTimeout = "after %v (Config.Timeout)"

var afterTimeoutForm = regexp.MustCompile(fmt.Sprintf(regexp.QuoteMeta(afterTimeout), `(\S+)`))

// StoredTimeout reports whether the stored error of a dead letter is a timeout of its handler, and returns the limit.
// The table has no column for it.
func StoredTimeout(text string) (limit time.Duration, ok bool) {
	match := afterTimeoutForm.FindStringSubmatch(text)
	if match == nil {
		return 0, false
	}
	limit, err := time.ParseDuration(match[1])
	return limit, err == nil
}

// panicError is a panic of user code. Its text includes the panic's value. Its stack goes only to the log.
type panicError struct {
	details parking.Panic
	text    string
	cause   error
}

func (e *panicError) Error() string         { return e.text }
func (e *panicError) Unwrap() error         { return e.cause }
func (e *panicError) Is(target error) bool  { return target == instrument.ErrPanic }
func (e *panicError) Panic() *parking.Panic { return &e.details }

// workerFrame is the prefix of the worker's frames in a stack trace. Those frames differ between a first attempt and a
// retry, so they are not part of a panic's origin.
const workerFrame = "internal/worker/consumer.(*term)."

// Panicked turns a recovered panic into an error, whose stack the worker logs. Call it in the function that recovers.
// culprit names the code that panicked, starting with its package.
func Panicked(culprit string, value any) error {
	e := &panicError{details: parking.Panic{Culprit: culprit, Value: value, Stack: safetext.PanicStack()}}
	e.details.Origin, _, _ = strings.Cut(e.details.Stack, workerFrame)
	e.cause, _ = value.(error)
	e.text = fmt.Sprintf("%s panicked: %v", culprit, value) // tolerates methods that panic
	return e
}

// Recover, if it is deferred itself, stores a panic in *err as [Panicked] does. It joins the two parts of the culprit only
// then, so a call without a panic allocates nothing.
func Recover(err *error, culprit, name string) {
	if value := recover(); value != nil {
		*err = Panicked(culprit+name, value)
	}
}

// sanitize returns err, or a substitute if one of its methods panics, for example because err is a nil pointer.
func sanitize(err error) (safe error) {
	if e, ok := err.(*EventError); ok { //nolint:errorlint // an Applier returns it unwrapped
		return &EventError{e.Index, sanitize(e.Err)}
	}
	defer func() {
		if recover() == nil {
			return
		}
		if p, ok := err.(*panicError); ok { //nolint:errorlint // its cause is what panics
			safe = &panicError{details: p.details, text: p.text}
		} else {
			safe = errors.New(retry.Chain(err)[0])
		}
	}()
	_ = err.Error()
	_ = errors.Is(err, ErrInterrupted) // walks the whole chain
	_ = errors.As(err, new(*pgconn.PgError))
	return err
}
