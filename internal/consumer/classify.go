package consumer

import (
	"context"
	"errors"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/pgsql"
	"github.com/daybook-go/daybook/internal/service"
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

// classifyStatement judges a failure of the consumer's own statements. They encode and decode users' values, so an error on
// a live connection is no outage unless the server sent it.
func classifyStatement(err error, conn connStatus) kind {
	if _, server := errors.AsType[*pgconn.PgError](err); !server && !conn.dead {
		return failure
	}
	return classify(err, conn.dead)
}

// classifyHandler judges what user code returned, by the state of the consumer's connection. The error's type proves no
// outage: it may come from a parser, an HTTP client or another database. A handler whose own context ended has failed like
// any other; the worker's context is checked before.
func classifyHandler(err error, conn connStatus) kind {
	_, server := errors.AsType[*pgconn.PgError](err)
	switch {
	case errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded), tooLarge(err):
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
