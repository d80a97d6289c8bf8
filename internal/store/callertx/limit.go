package callertx

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// serverGrace is how much later than the Watcher the server ends a transaction, because only the Watcher can tell the
// caller why.
const serverGrace = time.Second

// endingKey is the key of a connection's latest watched transaction in its custom data.
const endingKey = "daybook.ending"

// Limit ends the transactions that hold back the safe head for too long. The zero value ends none.
type Limit struct {
	// Max is the time from a transaction's first write.
	Max time.Duration
	// EndSQL ends the session of the transaction with the ID $1 if that holds back the safe head. It returns whether it did.
	EndSQL string
	// Exempt reports whether a connection belongs to a worker, whose transactions have their own timeout.
	Exempt func(*pgx.Conn) bool
	Logger *slog.Logger
}

func (l Limit) appliesTo(conn *pgx.Conn) bool { return l.Max > 0 && !l.Exempt(conn) }

// queue makes the server end the transaction of b too, in case this process is frozen or may not signal the session.
// Servers before version 17 end only an idle one. A lower timeout stays, and so does a timer that is running.
func (l Limit) queue(b *pgx.Batch, conn *pgx.Conn) {
	if l.appliesTo(conn) {
		b.Queue(`
SELECT set_config(name, $1, true) FROM unnest('{idle_in_transaction_session_timeout, transaction_timeout}'::text[]) name
 WHERE current_setting(name, true)::interval NOT BETWEEN '1ms' AND ($1::text || 'ms')::interval`, strconv.FormatInt((l.Max+serverGrace).Milliseconds(), 10))
	}
}

// enforce ends the transactions that are over the limit.
func (w *Watcher) enforce(ctx context.Context) {
	overdue := map[string]*ending{}
	w.mu.Lock()
	for xid, e := range w.open {
		if e.enforced && time.Now().After(e.due) {
			overdue[xid] = e
		}
	}
	w.mu.Unlock()
	for xid, e := range overdue {
		e.endMu.Lock()
		var ended bool
		err := w.DB.QueryRow(ctx, w.Limit.EndSQL, xid).Scan(&ended)
		e.cutOff = e.cutOff || ended
		e.endMu.Unlock()
		denied := pgsql.Is(err, pgsql.InsufficientPrivilege)
		if ended {
			w.Limit.Logger.Warn("ended a transaction that stayed open for longer than Store.CallerTxTimeout after its first append",
				"timeout", w.Limit.Max, "transaction", xid)
		} else if denied {
			w.Limit.Logger.Error("cannot end a transaction that exceeds Store.CallerTxTimeout: begin it as the store's role, or grant that role pg_signal_backend",
				"timeout", w.Limit.Max, "transaction", xid)
		}
		// Otherwise the query has failed, or the transaction does not hold back the safe head at the moment.
		if ended || denied {
			e.clearDeadline()
		}
	}
}

func (w *Watcher) hasDeadline(xid string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.open[xid] != nil && w.open[xid].enforced
}

func (e *ending) clearDeadline() {
	e.watcher.mu.Lock()
	defer e.watcher.mu.Unlock()
	e.enforced = false
}

// exceeded returns the error for a transaction that the Watcher has ended, and otherwise nil. e may be nil.
func (e *ending) exceeded() error {
	if e == nil {
		return nil
	}
	e.endMu.Lock()
	defer e.endMu.Unlock()
	if !e.cutOff {
		return nil
	}
	return e.watcher.Limit.exceededError()
}

func (l Limit) exceededError() error {
	return &eventstore.InvalidError{
		Field: "tx", Value: "of the caller", Reason: fmt.Sprintf("was rolled back, because it stayed open for more than %s after its first append", l.Max),
		Remedy: "append last and commit at once, or raise Config.Store.CallerTxTimeout",
	}
}

// Exceeded returns an error if [Limit] has ended the transaction on conn, which the caller must still hold.
func Exceeded(conn *pgx.Conn) error {
	e, _ := conn.PgConn().CustomData()[endingKey].(*ending)
	return e.exceeded()
}

// checkLimit returns an error if the limit has ended t. The server may have done so instead of the Watcher, so it pings
// the connection of an overdue transaction.
func (t *Tx) checkLimit(ctx context.Context, conn *pgx.Conn) error {
	if err := Exceeded(conn); err != nil {
		return err
	}
	if t.overdue() && !conn.PgConn().IsBusy() && conn.Ping(ctx) != nil && ctx.Err() == nil {
		return t.ending.Load().watcher.Limit.exceededError()
	}
	return nil
}

// explainLoss returns the error for a transaction whose connection could not be borrowed.
func (t *Tx) explainLoss(err error) error {
	if t.overdue() && errors.Is(err, pgconn.ErrConnClosed) {
		return t.ending.Load().watcher.Limit.exceededError()
	}
	return cmp.Or(t.ending.Load().exceeded(), err)
}

func (t *Tx) overdue() bool {
	e := t.ending.Load()
	if e == nil {
		return false
	}
	e.watcher.mu.Lock()
	defer e.watcher.mu.Unlock()
	return !e.due.IsZero() && time.Now().After(e.due)
}
