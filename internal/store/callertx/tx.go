// Package callertx runs a store's statements in a transaction that belongs to the application: a pgx.Tx, or a
// transaction of database/sql on the pgx driver.
//
// Every write has its own savepoint, so a failed write leaves nothing behind and the transaction stays usable.
package callertx

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/joined"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/replay"
)

// cleanupTimeout bounds the statements that must run even if the caller's context has ended.
const cleanupTimeout = 10 * time.Second

// Tx is the application's transaction. It serializes the statements that are sent through it.
type Tx struct {
	source any // the value that the application passed
	// borrow returns the transaction for exclusive use. finish runs a last statement, if any, and ends that use.
	borrow func(ctx context.Context) (tx pgx.Tx, finish func(last string) error, err error)
	mu     sync.Mutex
	ending atomic.Pointer[ending] // nil before the first write

	// A write keeps mu while its inline handlers run, so they get a Tx of their own. It stands for outer once the write
	// is done.
	outer *Tx
	done  atomic.Bool
}

// FromPgx returns the Tx for tx. Its first use reports an invalid tx.
func FromPgx(tx pgx.Tx) *Tx {
	t := &Tx{source: tx}
	t.borrow = func(ctx context.Context) (pgx.Tx, func(string) error, error) {
		// An empty batch costs no round trip. The connection of a finished transaction may have another user.
		if err := tx.SendBatch(ctx, &pgx.Batch{}).Close(); errors.Is(err, pgx.ErrTxClosed) {
			return nil, nil, t.ended(err)
		} else if err != nil {
			return nil, nil, cmp.Or(Exceeded(tx.Conn()), t.ended(err))
		}
		return tx, func(last string) error {
			if last == "" {
				return nil
			}
			return cleanUp(ctx, tx, last)
		}, nil
	}
	return t
}

// Bind returns a context whose reads and writes run in t.
func (t *Tx) Bind(ctx context.Context) context.Context {
	if !isNil(t.source) && replay.ActiveIn(ctx, t.source) {
		ctx = replay.Mark(ctx)
	}
	return joined.With(ctx, t)
}

// from returns the Tx of ctx, which must have one.
func from(ctx context.Context) *Tx {
	t := joined.From(ctx).(*Tx)
	for t.done.Load() {
		t = t.outer
	}
	return t
}

// Writing returns the transaction if ctx is that of a function that [Store.Write] is running, and otherwise nil.
func Writing(ctx context.Context) pgx.Tx {
	if !joined.Active(ctx) || from(ctx).outer == nil {
		return nil
	}
	return from(ctx).source.(pgx.Tx)
}

// AfterEnd implements [joined.Tx]. If nothing was written through t, it calls f at once.
func (t *Tx) AfterEnd(f func()) {
	if e := t.ending.Load(); e == nil || !e.add(f) {
		f()
	}
}

// Fate implements [joined.Tx].
func (t *Tx) Fate(ctx context.Context) (joined.Fate, error) {
	if e := t.ending.Load(); e != nil {
		return e.readFate(ctx)
	}
	return joined.Discarded, nil
}

// Is implements [joined.Tx].
func (t *Tx) Is(other joined.Tx) bool {
	o, ok := other.(*Tx)
	return ok && (o == t || reflect.ValueOf(t.source).Comparable() && o.source == t.source)
}

// acquire reserves the transaction until release is called. It checks that the transaction is usable, and that its
// database is the one at location.
func (t *Tx) acquire(ctx context.Context, location string) (_ pgx.Tx, release func(last string) error, _ error) {
	if isNil(t.source) {
		return nil, nil, t.invalid("is nil", "pass an open transaction")
	}
	t.mu.Lock()
	tx, finish, err := t.borrow(ctx)
	if err != nil {
		t.mu.Unlock()
		return nil, nil, t.explainLoss(err)
	}
	release = func(last string) error {
		defer t.mu.Unlock()
		return finish(last)
	}
	if err = cmp.Or(t.checkLimit(ctx, tx.Conn()), t.checkState(tx.Conn())); err == nil {
		err = t.checkLocation(ctx, tx, location)
	}
	if err != nil {
		_ = release("")
		return nil, nil, err
	}
	return tx, release, nil
}

// The transaction states of ReadyForQuery, in PostgreSQL's frontend/backend protocol.
const idle, aborted = 'I', 'E'

func (t *Tx) checkState(conn *pgx.Conn) error {
	switch c := conn.PgConn(); {
	case c.IsBusy():
		return t.invalid("is still reading the result of a query", "close its rows first")
	case c.TxStatus() == idle:
		return t.invalid("is not in a transaction", "pass an open transaction")
	case c.TxStatus() == aborted:
		return t.invalid("was aborted by an earlier error", "roll it back")
	}
	return nil
}

// checkLocation queries each connection once. It reads none of the store's tables, because a missing table would abort
// the transaction.
func (t *Tx) checkLocation(ctx context.Context, tx pgx.Tx, want string) error {
	const key = "daybook.location"
	known := tx.Conn().PgConn().CustomData()
	if known[key] == want {
		return nil
	}
	var location, name string
	if err := tx.QueryRow(ctx, locationSQL).Scan(&location, &name); err != nil {
		return err
	}
	if location != want {
		return t.invalid(fmt.Sprintf("is on database %q (%s), but the store is in %s", name, location, want),
			"begin the transaction on the store's database")
	}
	known[key] = location
	return nil
}

// locationSQL has the format of postgres.EpochInfo.Found.
const locationSQL = `
SELECT format('cluster %s database %s', c.system_identifier, d.oid), d.datname::text
  FROM pg_control_system() c, pg_database d WHERE d.datname = current_database()`

func (t *Tx) invalid(reason, remedy string) error {
	return &eventstore.InvalidError{Field: "tx", Value: fmt.Sprintf("%T", t.source), Reason: reason, Remedy: remedy}
}

func (t *Tx) ended(cause error) error {
	return fmt.Errorf("%w (%w)", t.invalid("has ended", "use it only before its commit or rollback"), cause)
}

func cleanUp(ctx context.Context, tx pgx.Tx, sql string) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
	defer cancel()
	_, err := tx.Exec(ctx, sql)
	return err
}
