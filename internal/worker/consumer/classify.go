package consumer

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/lease"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// errorClass decides how the worker responds to an error.
type errorClass uint8

const (
	classFailure errorClass = iota // an event or its handler is at fault; this uses up an attempt
	classOutage                    // a dependency is unavailable or busy; the worker waits indefinitely
	classFenced                    // the fence has rejected the commit; the worker acquires the lease again
	classHistory                   // the log's history has changed, for example by a restore
)

// classify classifies an error of the database or of the source. dead reports that the connection is lost.
func classify(err error, dead bool) errorClass {
	_, server := errors.AsType[*pgconn.PgError](err)
	switch {
	case errors.Is(err, eventstore.ErrHistory):
		return classHistory
	case tooLarge(err):
		return classFailure
	case lease.IsFenced(err):
		return classFenced
	case dead && !server || service.Unavailable(err):
		return classOutage
	}
	return classFailure
}

// IsOutage reports whether err means that a database is unreachable or not ready, as opposed to contended or busy.
func IsOutage(err error) bool {
	return service.Down(err) && classify(err, false) == classOutage
}

// tooLarge reports that pgx has refused to send a message of over a gigabyte. pgx marks that error as safe to retry,
// but only a smaller batch helps. The error can only be recognized by its text.
func tooLarge(err error) bool { return strings.Contains(err.Error(), "message body too large") }

// unencodable reports that an argument of a batch could not be encoded. pgx closes the connection in that case.
func unencodable(err error) bool {
	failed, ok := errors.AsType[pgx.ErrPreprocessingBatch](err)
	return ok && strings.Contains(failed.Error(), "(build)")
}

// notGranted reports whether err is a missing privilege, which is not the fault of any event. Row-level security raises
// the same code, but in another routine.
func notGranted(err error) bool {
	server, ok := errors.AsType[*pgconn.PgError](err)
	return ok && server.Code == pgsql.InsufficientPrivilege && server.Routine == "aclcheck_error"
}

// classifyStatement classifies a failure of the worker's own statements. They encode and decode users' values, so an
// error on a live connection is an outage only if the server sent it.
func classifyStatement(err error, conn connStatus) errorClass {
	if _, server := errors.AsType[*pgconn.PgError](err); !server && !conn.dead {
		return classFailure
	}
	return classify(err, conn.dead)
}

// classifyHandler classifies an error of user code by the state of the worker's connection. The error's type does not
// prove an outage, because it may come from a parser, an HTTP client or another database. A context error is an ordinary
// failure; the caller has already checked the worker's own context.
func classifyHandler(err error, conn connStatus) errorClass {
	_, server := errors.AsType[*pgconn.PgError](err)
	switch {
	case errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded), tooLarge(err), unencodable(err):
		return classFailure
	case conn.rejected != nil:
		if service.Unavailable(conn.rejected) { // never classFenced: a handler does not run the fence
			return classOutage
		}
	case conn.dead && !conn.interrupted:
		return classOutage
	case errors.Is(err, eventstore.ErrBusy) && !server: // an append in this transaction asks for a retry
		return classOutage
	}
	return classFailure
}

// attemptError is classifyError for a failed attempt at n events, which may have timed out.
func (t *term) attemptError(r attemptResult, conn connStatus, n int) error {
	if !r.timedOut || !r.fromApplier || t.work.Err() != nil {
		return t.classifyError(r.err, conn, r.fromApplier)
	}
	err := sanitize(r.err)
	if errors.Is(err, ErrInterrupted) {
		return err
	}
	return t.timeoutError(err, n)
}

// classifyError returns a *failedError if an event is at fault. Any other result ends the lease term.
func (t *term) classifyError(err error, conn connStatus, fromApplier bool) error {
	if t.work.Err() != nil {
		return context.Cause(t.work)
	}
	err = sanitize(err)
	if lease.IsStop(err) || errors.Is(err, ErrInterrupted) || errors.Is(err, service.ErrYield) || errors.Is(err, lease.ErrFailover) {
		return err
	}
	index := -1
	if e, ok := errors.AsType[*EventError](err); ok {
		index, err, fromApplier = e.Index, e.Err, true
	}
	var class errorClass
	if fromApplier {
		err = t.Pool.Attribute(err)
		class = classifyHandler(err, conn)
	} else {
		class = classifyStatement(err, conn)
	}
	// A handler may reach the database on another connection, for example to send a command.
	if class == classFailure && !conn.interrupted && conn.rejected == nil && t.Pool.OwnOutage(err) {
		class = classOutage
	}
	if diagnose := t.w.spec.Diagnose; diagnose != nil && (class == classOutage || pgsql.IsMissing(err)) {
		if fault := diagnose(t.work, err); fault != nil {
			return fault
		}
	}
	if class == classOutage && (pgsql.Is(err, outOfMemory) || conn.rejected != nil && conn.rejected.Code == outOfMemory) {
		err = outOfMemoryError{err}
	}
	switch class {
	case classFenced:
		return fmt.Errorf("%w: %v", lease.ErrLost, err)
	case classOutage, classHistory:
		return fmt.Errorf("consumer: apply events for %s after position %s: %w", t.Ref(), t.Applied().Floor(), err)
	}
	f := &failedError{index: index, err: err}
	if fromApplier {
		if f.kind = t.w.kindOf(err); f.kind == eventstore.Environment && index < 0 {
			return fmt.Errorf("consumer: %s is waiting for an unavailable dependency: %w", t.Ref(), err)
		}
	}
	return f
}

// outOfMemory is the SQLSTATE of a server that lacks memory, or room for another lock.
const outOfMemory = "53200"

// outOfMemoryError marks an outage that the size of a transaction may have caused. It counts as one only if a single
// event meets it too.
type outOfMemoryError struct{ error }

func (e outOfMemoryError) Unwrap() error { return e.error }

func isOutOfMemory(err error) bool {
	_, ok := errors.AsType[outOfMemoryError](err)
	return ok
}

// kindOf returns the kind of a failure that the database did not cause.
func (w *Worker) kindOf(err error) (kind eventstore.FailureKind) {
	switch {
	case errors.Is(err, eventstore.ErrNewerVersion), errors.Is(err, eventstore.ErrTagsNotReady), errors.Is(err, personal.ErrUnavailable):
		return eventstore.Environment
	case errors.As(err, new(*eventstore.DecodeError)), errors.As(err, new(*eventstore.UnknownTypeError)):
		return eventstore.Permanent
	case tenancy.MustWait(err) && w.cfg.OnFailure == StopConsumer: // it blocks no keys, so all events wait
		return eventstore.Environment
	case w.cfg.Classify == nil, tenancy.MustWait(err):
		return eventstore.Transient
	}
	defer func() {
		if recover() != nil {
			kind = eventstore.Transient
		}
	}()
	return w.cfg.Classify(err)
}

// sourceError turns an error of the source into one that stops the worker or makes it wait.
func (t *term) sourceError(err error) error {
	switch {
	case lease.IsStop(err):
		return err
	case t.Held.Err() == nil && errors.Is(err, eventstore.ErrHistory):
		return Stop(fmt.Errorf("consumer: %s at position %s: %w", t.Ref(), t.Applied().Floor(), err))
	}
	return fmt.Errorf("consumer: read for %s after position %s: %w", t.Ref(), t.Applied().Floor(), err)
}

// connStatus is the state of the worker's connection after a failed attempt. It distinguishes a database outage from a
// handler's own error, which may have the same Go type.
type connStatus struct {
	dead        bool
	interrupted bool            // a context ended during a statement, which makes pgx close the connection
	rejected    *pgconn.PgError // the error from this connection that caused the failure, if any
}

// inspect returns the state of conn after the failure err. It pings, because a connection that was lost while idle still
// looks open.
func inspect(ctx context.Context, conn *pgx.Conn, err error) connStatus {
	pg := conn.PgConn()
	last, interrupted := service.ConnFailures(pg)
	status := connStatus{interrupted: interrupted}
	returned, _ := errors.AsType[*pgconn.PgError](sanitize(err))
	// After a rollback to a savepoint the transaction is intact. Only a comparison with the connection's last error
	// then shows that err came from it.
	if pg.TxStatus() == 'E' || returned != nil && last != nil && *returned == *last {
		status.rejected = last
	}
	if !pg.IsClosed() && !pg.IsBusy() {
		ctx, cancel := service.CleanupContext(ctx, pg)
		defer cancel()
		_ = pg.Ping(ctx) // closes the connection if it fails
	}
	status.dead = pg.IsClosed()
	return status
}

// planStatus replaces inspect when Applier.Plan fails, which has no connection. An error of user code is an
// [*EventError]. Any other comes from the Applier's own queries, which run with the role's statement_timeout.
func (t *term) planStatus(err error) connStatus {
	err = sanitize(err)
	if _, user := errors.AsType[*EventError](err); user {
		return connStatus{dead: t.Pool.ConfirmOutage(t.work, err)}
	}
	return connStatus{dead: classify(pgsql.MarkOwn(err), false) == classOutage}
}

// FromConn reports whether err, returned by user code that was given conn, is due to that connection: it is lost, or the
// server rejected a statement on it. conn must come from a [service.Pool].
func FromConn(ctx context.Context, conn *pgx.Conn, err error) bool {
	status := inspect(ctx, conn, err)
	return status.dead || status.rejected != nil
}
