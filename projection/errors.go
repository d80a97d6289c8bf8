package projection

import (
	"errors"
	"fmt"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/consumer"
	"github.com/daybook-go/daybook/internal/safetext"
	"github.com/daybook-go/daybook/internal/sentinel"
)

var (
	// ErrNotFound: the view has no row for the key.
	ErrNotFound = sentinel.ErrNoRow
	// ErrInsideHandler: a handler waited for its own projection, which waits for the handler. Read your own writes
	// through the handler's transaction instead.
	ErrInsideHandler = errors.New("projection: a handler cannot wait for its own projection: read through its transaction")
)

// HandlerError names the event at which a projection failed, and why. It is the reason for which a projection stands
// still, as text in [StoppedError].Reason, in Health, in Lag and in the log. The payload is never part of its text. It
// unwraps its cause. Its fields are
//
//	Consumer string                   // the projection's name
//	Version  int                      // and version
//	Event    eventstore.RecordedEvent // the failing event, without its payload
//	Attempts int                      // how often it was tried
//	Err      error                    // why it failed the last time
type HandlerError = consumer.HandlerError

// ShutdownError names the projections whose handlers ignored the end of their context. What these do can no longer
// commit, and their leases are free. Its only field is
//
//	Consumers []string // names and versions
type ShutdownError = consumer.ShutdownError

// NotInstalledError says that a projection's tables or rows, or those of the store itself, are not there.
type NotInstalledError struct {
	Projection string
	Version    int
	// Missing says what was looked for.
	Missing string
}

// Error names the projection, what is missing and the remedy.
func (e *NotInstalledError) Error() string {
	remedy := "call projection.Install with a role that may create tables, or pass it to App.Project and call App.Migrate"
	if e.Missing == missingStore {
		remedy = "call postgres.Migrate or run `daybook migrate` first"
	}
	return fmt.Sprintf("projection: %q version %d is not installed (%s): %s", e.Projection, e.Version, e.Missing, remedy)
}

// ShapeError says that a version is installed with other columns, or in another way, than the program has.
type ShapeError struct {
	Projection string
	Version    int
	Have, Want string
}

// Error names both shapes and the remedy.
func (e *ShapeError) Error() string {
	return fmt.Sprintf("projection: %q version %d is installed as (%s), the program has (%s): raise Version, and call projection.Install or App.Migrate",
		e.Projection, e.Version, e.Have, e.Want)
}

// RebuildingError says that a version is not ready to be read, and that the active version cannot stand in for it.
// It matches [eventstore.ErrBusy], so a handler that returns it is retried without using up its attempts.
type RebuildingError struct {
	Projection string
	// Version is the reader's version. It equals Active during the first build.
	Version, Active int
	// Reason says why Version is not ready.
	Reason string
}

// Error names the version, the reason and where to see the progress.
func (e *RebuildingError) Error() string {
	return fmt.Sprintf("projection: %q version %d is rebuilding (%s), and no complete version has its columns: try again later, or see `%s`",
		e.Projection, e.Version, e.Reason, safetext.Command("daybook projection show %s", e.Projection))
}

// Is matches [eventstore.ErrBusy].
func (e *RebuildingError) Is(target error) bool { return target == eventstore.ErrBusy }

// RetryAfter suggests a delay for an HTTP 503 response, like [ParkedError.RetryAfter].
func (e *RebuildingError) RetryAfter(time.Time) time.Duration { return 2 * time.Second }

// StoppedError says that a projection does not move, so that waiting for it is in vain.
type StoppedError struct {
	Projection string
	Version    int
	State      string // "stopped" or "paused"
	Reason     string
	Since      time.Time
}

// Error names the projection, its state, since when, and why.
func (e *StoppedError) Error() string {
	text := fmt.Sprintf("projection: %q version %d is %s since %s", e.Projection, e.Version, e.State, e.Since.UTC().Format(time.RFC3339))
	if e.Reason != "" {
		text += ": " + e.Reason
	}
	return text
}

// RetryAfter suggests a delay for an HTTP 503 response.
func (e *StoppedError) RetryAfter(time.Time) time.Duration { return 10 * time.Second }

// StaleError says that a projection had not reached a token when the context ended. It unwraps the context's error. The
// command that gave the token has succeeded nevertheless: read without waiting, or wait again, but do not repeat it.
type StaleError struct {
	Projection string
	Version    int
	// Want is the position waited for, Have the one reached when last seen.
	Want, Have eventstore.Position
	// Behind is the distance between them: at most so many events are missing.
	Behind int64
	// Idle: no process worked on the projection when it was last seen.
	Idle bool
	Err  error
}

// Error says how far behind the projection is, and that the write is stored.
func (e *StaleError) Error() string {
	hint := ""
	if e.Idle {
		hint = " (no process runs it: is Runner.Run running, or App.Run with the Projections role? If so, `daybook status` has the cause)"
	}
	lag := fmt.Sprintf("is at position %s, at most %d events behind %s", e.Have, e.Behind, e.Want)
	if e.Behind == 0 && e.Have == e.Want {
		lag = fmt.Sprintf("has reached position %s and waits for its rebuild or switch to finish", e.Want)
	}
	return fmt.Sprintf("projection: %q version %d %s%s: the write is stored, but not yet visible here: %v",
		e.Projection, e.Version, lag, hint, e.Err)
}

// Unwrap returns the context's error.
func (e *StaleError) Unwrap() error { return e.Err }

// RetryAfter suggests a delay for an HTTP 503 response.
func (e *StaleError) RetryAfter(time.Time) time.Duration { return time.Second }
