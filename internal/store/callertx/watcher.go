package callertx

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/joined"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

const (
	// The pause between two checks is a quarter of the time since the latest write, within these bounds.
	minPause, maxPause = 2 * time.Millisecond, 250 * time.Millisecond
	// maxWatch limits the watch after a transaction's latest write. Readers find a later commit by polling.
	maxWatch = 10 * time.Minute
	// maxOpen limits the watched transactions, and maxWaiting the functions that wait for one of them.
	maxOpen, maxWaiting = 10_000, 1024
	// checkTimeout limits one check, and closeTimeout the wait of Close for the last one.
	checkTimeout, closeTimeout = 5 * time.Second, time.Second
)

// Watcher notices the end of transactions that have written to the log. Neither pgx nor database/sql reports a commit,
// and a NOTIFY inside the transaction would take a global lock at commit. So a Watcher polls, with one query for all
// transactions. Its goroutine runs only while one of them is open.
type Watcher struct {
	// DB must not be a pool that the watched transactions can exhaust.
	DB pgsql.DB
	// Ended is called after some transactions have committed or rolled back.
	Ended func(context.Context)
	Limit Limit

	mu      sync.Mutex
	open    map[string]*ending // by transaction ID
	latest  time.Time          // of any write
	written chan struct{}      // ends a long pause
	stop    func()             // nil while no goroutine runs
	closed  bool
	running sync.WaitGroup
}

// ending holds the functions that wait for the end of one transaction. The Watcher's lock guards its fields.
type ending struct {
	watcher *Watcher
	xid     string
	fate    joined.Fate // as far as it has been read
	latest  time.Time
	waiting []func()
	ended   bool
	// due is when the transaction exceeds the limit, or zero. The Watcher then ends it if enforced is set.
	due      time.Time
	enforced bool

	endMu  sync.Mutex // held while the Watcher tries to end the transaction; guards cutOff
	cutOff bool
}

// add reports false if the transaction has already ended.
func (e *ending) add(f func()) bool {
	e.watcher.mu.Lock()
	defer e.watcher.mu.Unlock()
	if !e.ended && len(e.waiting) < maxWaiting {
		e.waiting = append(e.waiting, f)
	}
	return !e.ended
}

// readFate asks the server, unless the transaction is known to have ended.
func (e *ending) readFate(ctx context.Context) (joined.Fate, error) {
	e.watcher.mu.Lock()
	fate := e.fate
	e.watcher.mu.Unlock()
	if fate != joined.Open {
		return fate, nil
	}
	var status string
	if err := e.watcher.DB.QueryRow(ctx, `SELECT pg_xact_status($1::text::xid8)`, e.xid).Scan(&status); err != nil {
		return joined.Open, pgsql.MarkOutage(err)
	}
	switch status {
	case "committed":
		fate = joined.Committed
	case "aborted":
		fate = joined.Discarded
	}
	e.watcher.mu.Lock()
	defer e.watcher.mu.Unlock()
	e.fate = fate
	return fate, nil
}

func (w *Watcher) watch(xid string, conn *pgx.Conn) *ending {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.closed || len(w.open) >= maxOpen {
		return &ending{watcher: w, xid: xid}
	}
	if w.stop == nil {
		ctx, cancel := context.WithCancel(context.Background())
		written := make(chan struct{}, 1)
		w.open, w.written, w.stop = map[string]*ending{}, written, cancel
		w.running.Go(func() {
			defer cancel()
			w.run(ctx, written)
		})
	} else if len(w.written) == 0 {
		w.written <- struct{}{}
	}
	if w.open[xid] == nil {
		w.open[xid] = &ending{watcher: w, xid: xid}
	}
	if e := w.open[xid]; !e.enforced && w.Limit.appliesTo(conn) {
		e.due = time.Now().Add(w.Limit.Max)
		e.enforced = true
		conn.PgConn().CustomData()[endingKey] = e
	}
	w.latest = time.Now()
	w.open[xid].latest = w.latest
	return w.open[xid]
}

func (w *Watcher) run(ctx context.Context, written <-chan struct{}) {
	queries, cancel := context.WithCancel(context.Background()) // canceling a query would close its connection
	defer cancel()
	defer context.AfterFunc(ctx, func() { time.AfterFunc(closeTimeout, cancel) })()
	for backoff.Sleep(ctx, minPause) {
		pause, more := w.check(queries)
		if !more {
			return
		}
		if pause > minPause {
			backoff.SleepOrWake(ctx, pause-minPause, written)
		}
	}
	w.check(queries) // for a program that commits and then exits
}

// check handles the transactions that have ended. If more is false, the goroutine must exit.
func (w *Watcher) check(ctx context.Context) (pause time.Duration, more bool) {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	w.enforce(ctx)
	w.mu.Lock()
	xids := slices.Collect(maps.Keys(w.open))
	w.mu.Unlock()
	var ended []string
	// A failed query is repeated. The store logs outages, and readers poll in the meantime.
	if w.DB.QueryRow(ctx, endedSQL, xids).Scan(&ended) == nil && len(ended) > 0 {
		w.Ended(ctx)
	}
	due, pause, more := w.remove(ended)
	for _, f := range due {
		f()
	}
	return pause, more
}

// remove forgets the transactions that have ended or were watched for too long. It returns the functions that are due.
func (w *Watcher) remove(ended []string) (due []func(), pause time.Duration, more bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, xid := range ended {
		e := w.open[xid]
		due, e.waiting, e.ended = append(due, e.waiting...), nil, true
		delete(w.open, xid)
	}
	maps.DeleteFunc(w.open, func(_ string, e *ending) bool { return time.Since(e.latest) > maxWatch+w.Limit.Max })
	if len(w.open) == 0 {
		w.stop = nil
	}
	return due, min(time.Since(w.latest)/4, maxPause), len(w.open) > 0
}

// Close checks the open transactions one last time and stops watching. Calling it again does nothing.
func (w *Watcher) Close() {
	w.mu.Lock()
	if w.closed = true; w.stop != nil {
		w.stop()
	}
	w.mu.Unlock()
	w.running.Wait()
}

// endedSQL does not use pg_xact_status, which fails for an ID that was lost in a failover.
const endedSQL = `SELECT ARRAY(SELECT x FROM unnest($1::text[]) x WHERE pg_visible_in_snapshot(x::xid8, pg_current_snapshot()))`
