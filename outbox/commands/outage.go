package commands

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/aggregate/admission"
	"github.com/daybook-go/daybook/internal/backoff"
	"github.com/daybook-go/daybook/internal/pg/outage"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// waitIfUnavailable waits and returns true if err is due to load shedding, unavailable encryption keys or a database
// outage. It also returns true if ctx ends. It does not wait if a handler cannot reach another service.
//
// The caller keeps delay between calls, because the ping may succeed while the command cannot: a full disk accepts some
// writes.
func (d *Dispatcher) waitIfUnavailable(ctx context.Context, err error, delay *backoff.Exponential) bool {
	if overloaded, ok := errors.AsType[*admission.OverloadedError](err); ok {
		backoff.Sleep(ctx, max(overloaded.RetryAfter, backoff.DefaultMin))
		return true
	}
	if errors.Is(err, personal.ErrUnavailable) {
		d.trackOutage(err)
		defer d.trackOutage(nil)
		backoff.Sleep(ctx, time.Second)
		return true
	}
	if errors.Is(err, service.ErrAbandoned) || !d.conns.ConfirmOutage(ctx, err) && d.ping(ctx) == nil {
		return false
	}
	d.trackOutage(err)
	defer d.trackOutage(nil)
	for delay.Sleep(ctx) && d.ping(ctx) != nil {
	}
	return true
}

// ping checks that the database accepts writes. It rolls its own write back.
func (d *Dispatcher) ping(ctx context.Context) error {
	return d.db.AcquireFunc(ctx, func(conn *pgxpool.Conn) error { // a busy pool is not an outage
		ctx, cancel := d.latency.WithTimeout(ctx, time.Second)
		defer cancel()
		_, err := conn.Exec(ctx, d.expand(pingSQL))
		if err != nil {
			_, _ = conn.Exec(ctx, "ROLLBACK") // if this fails too, the pool closes the connection
		}
		return err
	})
}

const pingSQL = `
BEGIN;
UPDATE {schema}.operations SET revision = revision WHERE false;
INSERT INTO {schema}.operations (id, scope, type) VALUES (gen_random_uuid(), '', 'ping');
ROLLBACK`

// trackOutage records for Health that a command has started to wait because of err. A nil err records that it has
// stopped waiting.
func (d *Dispatcher) trackOutage(err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if err == nil {
		d.waiting--
		return
	}
	if d.waiting++; d.waiting == 1 {
		d.outageReason, d.outageSince = err.Error(), time.Now()
		d.log.Warn("commands are waiting for the database", "reason", d.outageReason)
	}
}

// lockWatch finds out whether a call ran out of time because of another session's lock. It samples while the call runs,
// because a wait leaves no trace once it is cancelled. A call that ends within a quarter of its time costs no query.
type lockWatch struct {
	d        *Dispatcher
	deadline time.Time
	timer    *time.Timer
	cancel   context.CancelFunc
	done     chan struct{} // closed when sampling has ended, if it began

	tableLocked bool // a table of the store was locked against writes
	waited      bool // a session waited for a lock of any kind
}

// watchLocks starts to watch a call that may take timeout. The caller must call stop.
func (d *Dispatcher) watchLocks(ctx context.Context, timeout time.Duration) *lockWatch {
	w := &lockWatch{d: d, deadline: time.Now().Add(timeout), done: make(chan struct{})}
	ctx, w.cancel = context.WithCancel(ctx)
	w.timer = time.AfterFunc(timeout/4, func() {
		defer close(w.done)
		for w.sample(ctx); backoff.Sleep(ctx, max(timeout/8, backoff.DefaultMin)); {
			w.sample(ctx)
		}
	})
	return w
}

// stop ends the watch and returns err, marked as an outage if a lock explains the timeout.
//
// A locked table explains any timeout, since the call may have queued in this process behind a blocked call. Other lock
// waits count only if the timeout interrupted a statement of the store. Otherwise a slow handler would be excused by
// the sessions that wait for its locks.
func (w *lockWatch) stop(ctx context.Context, err error) error {
	w.cancel()
	if !w.timer.Stop() {
		<-w.done
	}
	if !errors.Is(err, context.DeadlineExceeded) || time.Now().Before(w.deadline) {
		return err
	}
	w.sample(ctx)
	if w.tableLocked || w.waited && outage.Interrupted(err) {
		return outage.Mark(fmt.Errorf("another session's lock blocks the store (see pg_locks): %w", err))
	}
	return err
}

// sample records the current locks. A failed query is no evidence of a lock, and is ignored.
func (w *lockWatch) sample(ctx context.Context) {
	ctx, cancel := w.d.latency.WithTimeout(ctx, settleTimeout)
	defer cancel()
	var tableLocked, waited bool
	if w.d.conns.Background.QueryRow(ctx, locksSQL, w.d.schema).Scan(&tableLocked, &waited) == nil {
		w.tableLocked, w.waited = w.tableLocked || tableLocked, w.waited || waited
	}
}

// locksSQL includes table locks that are only requested, because writers queue behind them. A wait for a row names no
// database, so the session's other locks identify it.
const locksSQL = `
WITH l AS MATERIALIZED (SELECT * FROM pg_locks),
     here AS (SELECT * FROM l WHERE database = (SELECT oid FROM pg_database WHERE datname = current_database()))
SELECT EXISTS (SELECT FROM here JOIN pg_class c ON c.oid = here.relation JOIN pg_namespace n ON n.oid = c.relnamespace
                WHERE n.nspname = $1 AND here.locktype = 'relation'
                  AND here.mode IN ('ShareLock', 'ShareRowExclusiveLock', 'ExclusiveLock', 'AccessExclusiveLock')),
       EXISTS (SELECT FROM l WHERE NOT granted AND pid IN (SELECT pid FROM here))`
