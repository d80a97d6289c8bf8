// Package lockwait keeps transactions that wait for locks from occupying all connections of a pool.
//
// A few transactions at a time get a slot, and wait for their locks on the server. All others run with a short lock
// timeout. After that timeout they wait in the process, without a connection, for a slot or for another attempt.
package lockwait

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// TimeoutSQL sets the lock timeout of a transaction that has no slot.
const TimeoutSQL = `SELECT set_config('lock_timeout', '50ms', true)`

// Limiter is safe for concurrent use.
type Limiter struct {
	slots    chan struct{}
	retrying chan struct{} // held by the one retry that runs without a slot
}

// New returns a Limiter with the given number of slots.
func New(slots int32) *Limiter {
	return &Limiter{slots: make(chan struct{}, slots), retrying: make(chan struct{}, 1)}
}

// Do calls runTx until it ends with anything but the timeout of [TimeoutSQL]. runTx must run that statement first if
// brief is set, and must release its connection after an error.
func (l *Limiter) Do(ctx context.Context, runTx func(brief bool) error) error {
	holding := func(semaphore chan struct{}, brief bool) error {
		defer func() { <-semaphore }()
		return runTx(brief)
	}
	select {
	case l.slots <- struct{}{}:
		return holding(l.slots, false)
	default:
	}
	err := runTx(true)
	// The slots may be taken for a long time by transactions that wait for other locks, so a waiter also polls.
	poll := backoff.Exponential{Min: 20 * time.Millisecond, Max: time.Second}
	var due chan struct{} // nil during the pause
	for timedOut(err) {
		var pause <-chan time.Time
		if due == nil {
			pause = time.After(poll.Next())
		}
		select {
		case l.slots <- struct{}{}:
			return holding(l.slots, false)
		case <-pause:
			due = l.retrying
		case due <- struct{}{}:
			due, err = nil, holding(l.retrying, true)
		case <-ctx.Done():
			return fmt.Errorf("postgres: wait for a lock of another transaction: %w", pgsql.MarkOwn(ctx.Err()))
		}
	}
	return err
}

// timedOut excludes the errors of NOWAIT. It includes cancellations, because the server can report a lock timeout as one
// if the statement has begun to wait for its next lock.
func timedOut(err error) bool {
	pgErr, ok := errors.AsType[*pgconn.PgError](err)
	return ok && pgErr.Routine == "ProcessInterrupts" && pgsql.Is(pgErr, pgsql.LockNotAvailable, pgsql.QueryCanceled)
}
