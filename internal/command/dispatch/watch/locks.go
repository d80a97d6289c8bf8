package watch

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/base/outage"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// Locks samples the locks of a store. Its watches share their queries, because thousands of calls can be slow at once.
type Locks struct {
	conns  *service.Pool
	schema string

	turn    chan struct{} // a lock for the following fields
	last    lockSample
	takenAt time.Time // before the query
}

type lockSample struct {
	tableLocked bool // a table of the store was locked against writes
	waited      bool // a session waited for a lock of any kind
}

// NewLocks returns the sampler of a store.
func NewLocks(conns *service.Pool, schema string) *Locks {
	return &Locks{conns: conns, schema: schema, turn: make(chan struct{}, 1)}
}

// LockWatch finds out whether a call ran out of time because of another session's lock. It samples while the call runs,
// because a wait leaves no trace once it is cancelled. A call that ends within a quarter of its time costs no query.
type LockWatch struct {
	locks    *Locks
	deadline time.Time
	timer    *time.Timer
	cancel   context.CancelFunc
	done     chan struct{} // closed when sampling has ended, if it began
	lockSample
}

// Watch starts to watch a call that may take timeout. The caller must call Stop.
func (l *Locks) Watch(ctx context.Context, timeout time.Duration) *LockWatch {
	w := &LockWatch{locks: l, deadline: time.Now().Add(timeout), done: make(chan struct{})}
	ctx, w.cancel = context.WithCancel(ctx)
	w.timer = time.AfterFunc(timeout/4, func() {
		defer close(w.done)
		for w.sample(ctx, timeout/16); backoff.Sleep(ctx, max(timeout/8, backoff.DefaultMin)); {
			w.sample(ctx, timeout/16)
		}
	})
	return w
}

// Stop ends the watch and returns err, marked as an outage if a lock explains the timeout.
//
// A locked table explains any timeout, since the call may have queued in this process behind a blocked call. Other lock
// waits count only if the timeout interrupted a statement of the store. Otherwise a slow handler would be excused by
// the sessions that wait for its locks.
func (w *LockWatch) Stop(ctx context.Context, err error) error {
	w.cancel()
	if !w.timer.Stop() {
		<-w.done
	}
	if !errors.Is(err, context.DeadlineExceeded) || time.Now().Before(w.deadline) {
		return err
	}
	w.sample(ctx, time.Since(w.deadline))
	if w.tableLocked || w.waited && outage.Interrupted(err) {
		return outage.Mark(fmt.Errorf("another session's lock blocks the store (see pg_locks): %w", err))
	}
	return err
}

// sample records the locks as they were at most maxAge ago. A failed query is no evidence of a lock, and is ignored.
func (w *LockWatch) sample(ctx context.Context, maxAge time.Duration) {
	l, since := w.locks, time.Now().Add(-maxAge)
	ctx, cancel := l.conns.Latency.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	select {
	case l.turn <- struct{}{}:
		defer func() { <-l.turn }()
	case <-ctx.Done():
		return
	}
	if l.takenAt.Before(since) {
		var s lockSample
		began := time.Now()
		if l.conns.Background.QueryRow(ctx, locksSQL, l.schema).Scan(&s.tableLocked, &s.waited) != nil {
			return
		}
		l.last, l.takenAt = s, began
	}
	w.tableLocked, w.waited = w.tableLocked || l.last.tableLocked, w.waited || l.last.waited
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
