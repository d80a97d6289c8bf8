package projection

import (
	"errors"
	"fmt"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/base/sentinel"
	"github.com/daybook-go/daybook/internal/worker/consumer"
)

var (
	// ErrNotFound means that the view has no row for the key.
	ErrNotFound = sentinel.ErrNoRow
	// ErrInsideHandler means that a handler waited for its own projection, which would deadlock. Read the handler's own
	// writes through its transaction instead.
	ErrInsideHandler = errors.New("projection: a handler cannot wait for its own projection: read through its transaction")
)

// HandlerError describes the event that stopped a projection and unwraps to the cause. Its text appears in
// [StoppedError.Reason], App.Health and the log, and never includes the payload. Its fields are:
//
//	Consumer string                   // the projection's name
//	Version  int                      // the projection's version
//	Event    eventstore.RecordedEvent // the failed event, without its payload
//	Attempts int                      // the number of attempts
//	Err      error                    // the error of the last attempt
type HandlerError = consumer.HandlerError

// ShutdownError lists the projections whose handlers kept running after their context was canceled. Those handlers
// cannot commit, and their leases have been released. To avoid it, make handlers honor their context. Its only field is:
//
//	Consumers []string // names and versions
type ShutdownError = consumer.ShutdownError

// NotInstalledError reports that the tables or the registration of a projection are missing, or that the event store
// has not been migrated. Call App.Migrate.
type NotInstalledError struct {
	Projection string
	Version    int
	// Missing describes the missing object.
	Missing string
}

// Error names the projection, the missing object and the remedy.
func (e *NotInstalledError) Error() string {
	remedy := "pass it to App.Project, and call App.Migrate with a role that may create tables"
	if e.Missing == missingStore {
		remedy = "call postgres.Migrate or run `daybook migrate` first"
	}
	return fmt.Sprintf("projection: %q version %d is not installed (%s): %s", e.Projection, e.Version, e.Missing, remedy)
}

// ShapeError reports that the installed version of a projection differs from the program's definition, for example in
// its columns. Have describes the installed version and Want the definition. Raise Version and call App.Migrate.
type ShapeError struct {
	Projection string
	Version    int
	Have, Want string
}

// Error names both shapes and the remedy.
func (e *ShapeError) Error() string {
	return fmt.Sprintf("projection: %q version %d is installed as (%s), the program has (%s): raise Version, and call App.Migrate",
		e.Projection, e.Version, e.Have, e.Want)
}

// RebuildingError reports that a version is not ready to be read or is retired, and that the active version cannot serve
// the read instead. It matches [eventstore.ErrBusy], so a handler that returns it is retried without using up its
// attempts.
type RebuildingError struct {
	Projection string
	// Version is the reader's version. It equals Active during the first build.
	Version, Active int
	// Reason explains why Version is not ready.
	Reason string
}

const reasonRetired = "it is retired"

// Error names the version, the reason and the remedy.
func (e *RebuildingError) Error() string {
	show := safetext.Command("daybook projection show %s", e.Projection)
	if e.Reason == reasonRetired {
		return fmt.Sprintf("projection: %q version %d is retired and no longer kept up to date, and the active version lacks its columns: "+
			"deploy version %d, or run version %d again; see `%s`", e.Projection, e.Version, e.Active, e.Version, show)
	}
	return fmt.Sprintf("projection: %q version %d is rebuilding (%s), and no complete version has its columns: try again later, or see `%s`",
		e.Projection, e.Version, e.Reason, show)
}

// Is reports whether target is [eventstore.ErrBusy].
func (e *RebuildingError) Is(target error) bool { return target == eventstore.ErrBusy }

// RetryAfter suggests a delay for an HTTP 503 response, like [ParkedError.RetryAfter].
func (e *RebuildingError) RetryAfter(time.Time) time.Duration { return 2 * time.Second }

// StoppedError reports that a wait cannot succeed because the projection is stopped or paused. Reason gives the cause.
// After a failed event, deploy a fix.
type StoppedError struct {
	Projection string
	Version    int
	State      string // "stopped" or "paused"
	Reason     string
	Since      time.Time
}

// Error names the projection, its state, the time of the change and the reason.
func (e *StoppedError) Error() string {
	text := fmt.Sprintf("projection: %q version %d is %s since %s", e.Projection, e.Version, e.State, e.Since.UTC().Format(time.RFC3339))
	if e.Reason != "" {
		text += ": " + e.Reason
	}
	return text
}

// RetryAfter suggests a delay for an HTTP 503 response.
func (e *StoppedError) RetryAfter(time.Time) time.Duration { return 10 * time.Second }

// StaleError reports that a projection had not reached a token when the wait timed out or was canceled. It unwraps to
// the context's error. The command that returned the token has succeeded, so do not repeat it: wait again, or read
// without the token.
//
// [View.Watch] also yields it, without a context's error, for a view that makes no progress. Want is then the position
// of a waiting event, and Standby is false.
type StaleError struct {
	Projection string
	Version    int
	// Want is the token's position. Have is the last position that the projection was seen at.
	Want, Have eventstore.Position
	// Behind is the distance from Have to Want, an upper bound on the number of missing events.
	Behind int64
	// Idle is true if no process was running the projection at the last check.
	Idle bool
	Err  error
	// Standby is true if the last check ran on a standby. Its replay may be behind, or the projection itself.
	Standby bool
}

// Error reports how far behind the projection is, and that the write is stored.
func (e *StaleError) Error() string {
	if e.Standby {
		return fmt.Sprintf("projection: %q version %d has not reached position %s on this standby: the replica is behind the token: "+
			"read again or on the primary, and check replication and `daybook status`: %v", e.Projection, e.Version, e.Want, e.Err)
	}
	hint := ""
	if e.Idle {
		hint = " (no process runs it: is App.Run running with the Projections role? If so, `daybook status` has the cause)"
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
