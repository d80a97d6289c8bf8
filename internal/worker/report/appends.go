package report

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/backoff"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/sentinel"
)

const (
	probeEvery, probeTimeout = 2 * time.Second, 2 * time.Second
	// mixedFor is how long successes do not end a failure that may affect only some appends.
	mixedFor = 10 * time.Second
)

// Appends tracks the appends of one store. While they fail it probes the database, because a process that is not ready
// gets no further command that could show the repair.
type Appends struct {
	DB     *pgxpool.Pool
	Schema string
	Logger *slog.Logger
	// ProbeSQL makes the writes that every append makes, and rolls them back.
	ProbeSQL string
	// Join returns the reporter to use while appends fail, unless [Appends.AddTo] has set one.
	Join func(context.Context) (r *Reporter, leave func())

	tracker Tracker
	probing sync.Mutex
	watcher sync.WaitGroup

	mu           sync.Mutex
	reporters    int
	blocked      bool               // the last probe failed, so no append can succeed
	endWatch     context.CancelFunc // set while the watcher runs
	reading      bool               // the latest failure is that of a read, so the role may not be meant to write
	closed       bool
	loggedFailed bool
}

// Record records the result of an append of the given number of events. It ignores errors that the request has caused,
// such as conflicts, invalid input, refusals by an inline view and the end of its context.
func (a *Appends) Record(events int, err error) {
	if err == nil {
		if w := a.Report(); events > 0 && (!w.Failing() || !mayBePartial(w.LastError.Cause) || time.Since(w.LastError.At) > mixedFor) {
			a.tracker.Succeed()
		}
		return
	}
	if isFault(err) {
		a.fail(err, false)
	}
}

// RecordRead records a read of events, snapshots or tags that lacks a privilege, because commands then fail before they
// append. It returns err.
func (a *Appends) RecordRead(err error) error {
	if err != nil && pgsql.Is(err, pgsql.InsufficientPrivilege) {
		a.fail(err, true)
	}
	return err
}

func (a *Appends) fail(err error, reading bool) {
	a.tracker.Fail(err, HandlerError)
	failure := a.Report().LastError
	a.mu.Lock()
	defer a.mu.Unlock()
	a.reading = reading
	if !a.loggedFailed && failure.Cause != DatabaseUnavailable { // Store.Run logs outages
		a.loggedFailed = true
		a.Logger.Error("daybook: appends fail", "cause", string(failure.Cause), "object", failure.Object, "remedy", failure.Cause.Remedy())
	}
	if a.endWatch == nil && !a.closed {
		ctx, cancel := context.WithCancel(context.Background())
		a.endWatch = cancel
		alone := a.reporters == 0
		a.watcher.Go(func() { a.watch(ctx, alone) })
	}
}

// isFault reports whether an append failed for a reason that an operator must repair.
func isFault(err error) bool {
	if errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) || errors.Is(err, eventstore.ErrBusy) {
		return false
	}
	// Class 42 is a faulty statement or a missing privilege, except where row-level security refuses a row.
	if server, ok := errors.AsType[*pgconn.PgError](err); ok && strings.HasPrefix(server.Code, "42") {
		return server.Routine != "ExecWithCheckOptions"
	}
	cause, _ := Classify(err, HandlerError)
	// The probe uses no keys, so it could not tell when they are available again.
	return cause != HandlerError && cause != Locked && cause != KeysUnavailable || errors.Is(err, sentinel.ErrNoRange)
}

// mayBePartial reports whether cause can fail some appends while others succeed.
func mayBePartial(cause Cause) bool { return cause != DatabaseUnavailable && cause != ReadOnly }

// watch probes until the failure or ctx ends. If alone is set, it also runs the report of the process.
func (a *Appends) watch(ctx context.Context, alone bool) {
	for failing := true; failing && backoff.Sleep(ctx, probeEvery); {
		if a.Check(ctx); alone && a.Report().Failing() {
			r, leave := a.Join(ctx)
			defer leave()
			r.Add(a.Logger, a.Report)
			alone = false
		}
		a.mu.Lock()
		if failing = a.Report().Failing(); !failing {
			if a.loggedFailed {
				a.Logger.Info("daybook: appends work again")
			}
			defer a.endWatch()
			a.endWatch, a.loggedFailed, a.blocked = nil, false, false
		}
		a.mu.Unlock()
	}
}

// Check is like [Appends.Report], but first probes the database if appends are failing. blocked reports that no append
// can succeed.
func (a *Appends) Check(ctx context.Context) (w Worker, blocked bool) {
	if w = a.Report(); w.Failing() && a.probing.TryLock() {
		defer a.probing.Unlock()
		a.probe(ctx, w.LastError)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	w = a.Report()
	return w, w.Failing() && a.blocked
}

// probe ends the failure if its cause is gone.
func (a *Appends) probe(ctx context.Context, last *Failure) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	a.mu.Lock()
	sql, reading := a.ProbeSQL, a.reading
	a.mu.Unlock()
	if reading || last.Cause == DatabaseUnavailable {
		sql = "SELECT"
	}
	var granted *bool // nil unless the failure is a missing privilege on a known table
	err := a.DB.AcquireFunc(ctx, func(conn *pgxpool.Conn) error {
		if _, err := conn.Exec(ctx, pgsql.Expand(sql, a.Schema)); err != nil {
			_, _ = conn.Exec(ctx, "ROLLBACK") // if this fails too, the pool closes the connection
			return err
		}
		if table, ok := strings.CutPrefix(last.Object, "table "); ok {
			return conn.QueryRow(ctx, grantedSQL, table, a.Schema, reading).Scan(&granted)
		}
		return nil
	})
	if ctx.Err() != nil { // a busy pool proves nothing
		return
	}
	pgsql.ResetIfReadOnly(a.DB, err)
	a.mu.Lock()
	defer a.mu.Unlock()
	switch {
	case err != nil:
		a.tracker.Fail(err, Other)
	case a.blocked, !mayBePartial(last.Cause), granted != nil && *granted:
		a.tracker.Idle()
	case granted == nil: // the probe cannot reproduce the failure
		a.tracker.Expire(Quiet)
	}
	a.blocked = err != nil
}

// grantedSQL checks the privileges on the table $1. The error names no schema, so the store's schema $2 is preferred.
// Any other table is a read model. $3 is true if a read has failed.
const grantedSQL = `
SELECT coalesce(bool_or(reads AND (inserts OR $3 OR $1::text NOT IN ('outbox', 'outcomes', 'event_tags'))) FILTER (WHERE own),
                bool_or(reads AND inserts AND has_table_privilege(oid, 'UPDATE') AND has_table_privilege(oid, 'DELETE')))
  FROM (SELECT c.oid, n.nspname = $2::text AS own, has_table_privilege(c.oid, 'SELECT') AS reads, has_table_privilege(c.oid, 'INSERT') AS inserts
          FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE c.relname = $1::text AND c.relkind IN ('r', 'p')) t`

// Report returns the entry for the report of the process.
func (a *Appends) Report() Worker { return a.tracker.Fill(Worker{Kind: Append, State: "running"}) }

// AddTo includes the appends in the report of r until remove is called.
func (a *Appends) AddTo(r *Reporter) (remove func()) {
	count := func(n int) {
		a.mu.Lock()
		defer a.mu.Unlock()
		a.reporters += n
	}
	count(1)
	leave := r.Add(a.Logger, a.Report)
	return func() { leave(); count(-1) }
}

// Close ends the probes.
func (a *Appends) Close() {
	a.mu.Lock()
	if a.closed = true; a.endWatch != nil {
		a.endWatch()
	}
	a.mu.Unlock()
	a.watcher.Wait()
}
