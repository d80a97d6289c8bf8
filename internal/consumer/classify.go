package consumer

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/worker/retry"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// kind is what a failed attempt means.
type kind uint8

const (
	// failure: of an event or of the code that applies it. Uses up attempts.
	failure kind = iota
	// environment: something that the consumer needs is away or busy. Waited out without end.
	environment
	// fenced: another worker took over, or the checkpoint is not where this worker left it. Take the lease again.
	fenced
	// history: the log is not the one that was read before. The consumer stops.
	history
)

// Codes that the store's functions raise.
const (
	codeFenced     = "DB002"
	codeCheckpoint = "DB003"
)

// classify judges an error of the database or of the source. dead says that the connection is gone.
func classify(err error, dead bool) kind {
	if errors.Is(err, eventstore.ErrHistory) {
		return history
	}
	if tooLarge(err) {
		return failure
	}
	if pgsql.Is(err, codeFenced, codeCheckpoint) {
		return fenced
	}
	if _, server := errors.AsType[*pgconn.PgError](err); dead && !server || service.Unavailable(err) {
		return environment
	}
	return failure
}

// Away reports whether err says that a database cannot be reached or is not up: what waiting mends, and no repeat.
func Away(err error) bool {
	return !pgsql.IsContention(err) && classify(err, false) == environment && !errors.Is(err, eventstore.ErrBusy) && !errors.Is(err, eventstore.ErrUnconfirmed)
}

// tooLarge: the driver sends no message over a gigabyte, and says that it may be sent again. Only fewer events at a time
// make it smaller. The driver has no type or value for this error.
func tooLarge(err error) bool { return strings.Contains(err.Error(), "message body too large") }

// unencodable reports that an argument of a batch could not be encoded. The driver closes the connection for that.
func unencodable(err error) bool {
	failed, ok := errors.AsType[pgx.ErrPreprocessingBatch](err)
	return ok && strings.Contains(failed.Error(), "(build)")
}

// classifyStatement judges a failure of the consumer's own statements. They encode and decode users' values, so an error on
// a live connection is no outage unless the server sent it.
func classifyStatement(err error, conn connStatus) kind {
	if _, server := errors.AsType[*pgconn.PgError](err); !server && !conn.dead {
		return failure
	}
	return classify(err, conn.dead)
}

// notGranted reports a missing privilege, which no event causes. Row-level security raises the same code in another routine.
func notGranted(err error) bool {
	server, ok := errors.AsType[*pgconn.PgError](err)
	return ok && server.Code == pgsql.InsufficientPrivilege && server.Routine == "aclcheck_error"
}

// classifyHandler judges what user code returned, by the state of the consumer's connection. The error's type proves no
// outage: it may come from a parser, an HTTP client or another database. A handler whose own context ended has failed like
// any other; the worker's context is checked before.
func classifyHandler(err error, conn connStatus) kind {
	_, server := errors.AsType[*pgconn.PgError](err)
	switch {
	case errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded), tooLarge(err), unencodable(err):
		return failure
	case conn.rejected != nil:
		if service.Unavailable(conn.rejected) { // not fenced: a handler does not run the consumer's fence
			return environment
		}
	case conn.dead && !conn.interrupted:
		return environment
	case errors.Is(err, eventstore.ErrBusy) && !server: // an append in this transaction asks for a retry
		return environment
	}
	return failure
}

// connState says what is left of a connection: gone, and in which transaction state.
func connState(conn *pgx.Conn) (dead bool, tx byte) {
	if conn.IsClosed() {
		return true, 0
	}
	return false, conn.PgConn().TxStatus()
}

// judged says what it means that an attempt has failed.
func (t *Tenure) judged(m made, conn connStatus, n int) error {
	if !m.late || !m.user || t.work.Err() != nil {
		return t.judge(m.err, conn, m.user)
	}
	err := spoken(m.err)
	if errors.Is(err, ErrEnding) {
		return err
	}
	return t.late(err, n)
}

// failedError is an attempt that failed through an event or its code. index is -1 when nobody can say which event.
type failedError struct {
	index int
	kind  eventstore.FailureKind
	err   error
	late  bool // its time was over
}

func (e *failedError) Error() string { return e.err.Error() }
func (e *failedError) Unwrap() error { return e.err }

// planStatus stands in for the connection's state when Plan fails, which has no transaction. Errors of user code are an
// [*EventError]; any other comes from the Applier's own queries, which run with the role's statement_timeout.
func (t *Tenure) planStatus(err error) connStatus {
	err = spoken(err)
	if _, user := errors.AsType[*EventError](err); user {
		return connStatus{dead: t.pool.ConfirmOutage(t.work, err)}
	}
	return connStatus{dead: classify(pgsql.MarkOwn(err), false) == environment}
}

// judge turns what went wrong into a *failedError, errLost, a *stopError, or an error that is waited out.
func (t *Tenure) judge(err error, conn connStatus, handler bool) error {
	if t.work.Err() != nil {
		return context.Cause(t.work)
	}
	err = spoken(err)
	if _, stop := errors.AsType[*stopError](err); stop || errors.Is(err, ErrEnding) || errors.Is(err, service.ErrYield) {
		return err
	}
	kind, index := failure, -1
	var at *EventError
	switch {
	case errors.As(err, &at):
		index = at.Index
		kind = classifyHandler(at.Err, conn)
		err = at.Err
	case handler:
		kind = classifyHandler(err, conn)
	default:
		kind = classifyStatement(err, conn)
	}
	// A handler may reach the database on another connection, for example to send a command.
	if kind == failure && !conn.interrupted && conn.rejected == nil && t.pool.OwnOutage(err) {
		kind = environment
	}
	switch kind {
	case fenced:
		return fmt.Errorf("%w: %v", errLost, err)
	case environment, history:
		return fmt.Errorf("consumer: apply events for %s after position %s: %w", t.w.spec.Ref, t.applied.Floor(), err)
	}
	f := &failedError{index: index, err: err}
	if at == nil && !handler {
		return f
	}
	if f.kind = t.w.kindOf(err); f.kind == eventstore.Environment && index < 0 {
		return fmt.Errorf("consumer: %s is waiting for an unavailable dependency: %w", t.w.spec.Ref, err)
	}
	return f
}

// spoken returns err, or its text where one of its methods panics, as those of a nil pointer in an error do.
func spoken(err error) (said error) {
	if at, ok := err.(*EventError); ok { //nolint:errorlint // an Applier returns it as it is
		return &EventError{at.Index, spoken(at.Err)}
	}
	defer func() {
		if recover() != nil {
			if p, ok := err.(*panicError); ok { //nolint:errorlint // what it wraps panics when it is asked
				said = p.alone()
				return
			}
			said = errors.New(retry.Chain(err)[0])
		}
	}()
	_ = err.Error()
	_ = errors.Is(err, ErrEnding) // asks all that it wraps
	_ = errors.As(err, new(*pgconn.PgError))
	return err
}

// blame judges a failure of a transaction that had one event.
func (a *application) blame(f *failedError) eventstore.FailureKind {
	if f.index < 0 {
		f.index, f.kind = 0, a.w.kindOf(f.err)
	}
	return f.kind
}

// kindOf judges a failure that is not the database's.
func (w *Worker) kindOf(err error) (kind eventstore.FailureKind) {
	if errors.Is(err, eventstore.ErrNewerVersion) || errors.Is(err, personal.ErrUnavailable) {
		return eventstore.Environment
	}
	var decode *eventstore.DecodeError
	var unknown *eventstore.UnknownTypeError
	if errors.As(err, &decode) || errors.As(err, &unknown) {
		return eventstore.Permanent
	}
	if w.cfg.Classify == nil {
		return eventstore.Transient
	}
	defer func() {
		if recover() != nil {
			kind = eventstore.Transient
		}
	}()
	return w.cfg.Classify(err)
}

// lookedAt turns an error of the source into what the worker does about it.
func (t *Tenure) lookedAt(err error) error {
	var stop *stopError
	if errors.As(err, &stop) {
		return err
	}
	if t.held.Err() == nil && classify(err, false) == history {
		return &stopError{fmt.Errorf("consumer: %s at position %s: %w", t.w.spec.Ref, t.applied.Floor(), err)}
	}
	return fmt.Errorf("consumer: read for %s after position %s: %w", t.w.spec.Ref, t.applied.Floor(), err)
}
