package report

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/base/sentinel"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

const probeEvery, probeTimeout = 2 * time.Second, 2 * time.Second

// Appends counts the appends and loads of one store, and finds out whether any append can succeed. After a fault it probes
// the database until a probe passes, because a process that is not ready gets no further command that could show the
// repair. Faults that affect only some appends are left to the counts.
type Appends struct {
	DB     *pgxpool.Pool
	Schema string
	Logger *slog.Logger
	// ProbeSQL makes the writes that every append makes, and rolls them back.
	ProbeSQL string
	// Join returns the reporter to use while work fails, unless [Appends.AddTo] has set one.
	Join func(context.Context) (r *Reporter, leave func())

	tally   *Tally
	inApp   bool
	tracker Tracker               // fails while the probe does
	suspect atomic.Pointer[Cause] // of a fault since the last probe
	probing sync.Mutex
	watcher sync.WaitGroup

	mu        sync.Mutex
	reporters int
	endWatch  context.CancelFunc // set while the watcher runs
	closed    bool
}

// Count starts the counting: in the tally of [WithTally] if ctx has one, all of whose results the report then includes.
// Call it before the first use.
func (a *Appends) Count(ctx context.Context) {
	if a.tally, a.inApp = ctx.Value(tallyKey{}).(*Tally); !a.inApp {
		a.tally = new(Tally)
	}
	a.tally.callOnFault(a.startWatch)
}

// needsReport reports whether work fails often enough to start a report in a process that has none. The timeouts of a
// store without an App start no background work.
func (a *Appends) needsReport() bool {
	return slices.ContainsFunc(a.tally.Results(), func(r Result) bool {
		return r.Trouble != nil && r.Trouble.Significant() && (a.inApp || r.Trouble.Failed >= minFaults && r.LastError.Cause != DatabaseUnavailable)
	})
}

// Record records the result of an append of the given number of events.
func (a *Appends) Record(began time.Time, events int, err error) {
	if err == nil && events > 0 && !a.Report().Failing() {
		a.tracker.Succeed()
	}
	ending := StoreEnding(err, time.Since(began))
	if ending == Failed {
		cause, _ := Classify(err, HandlerError)
		a.suspect.Store(&cause)
	}
	a.tally.Record(Work{Kind: StoreWork, Name: "append"}, ending, err)
}

// RecordLoad records the result of a read of events, snapshots or tags. It returns err.
func (a *Appends) RecordLoad(err error) error {
	a.tally.Record(Work{Kind: StoreWork, Name: "load"}, StoreEnding(err, 0), err)
	return err
}

// StoreEnding judges a call of the store that has taken the given time. It leaves out the errors that the caller causes
// or retries, such as conflicts, invalid input and refusals by an inline view.
func StoreEnding(err error, took time.Duration) Ending {
	switch {
	case err == nil:
		return Succeeded
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled) && took >= patience:
		return TimedOut
	case isFault(err):
		return Failed
	}
	return Uncounted
}

// isFault reports whether a call of the store failed for a reason that an operator must repair.
func isFault(err error) bool {
	if errors.Is(err, context.Canceled) || errors.Is(err, eventstore.ErrBusy) {
		return false
	}
	// Class 42 is a faulty statement or a missing privilege, except where row-level security refuses a row.
	if server, ok := errors.AsType[*pgconn.PgError](err); ok && strings.HasPrefix(server.Code, "42") {
		return server.Routine != "ExecWithCheckOptions"
	}
	cause, _ := Classify(err, HandlerError)
	return cause != HandlerError && cause != Locked || errors.Is(err, sentinel.ErrNoRange)
}

func (a *Appends) startWatch() {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.endWatch == nil && !a.closed && (a.reporters == 0 || a.suspect.Load() != nil) {
		ctx, cancel := context.WithCancel(context.Background())
		a.endWatch = cancel
		a.watcher.Go(func() { a.watch(ctx) })
	}
}

// watch probes until the failure or ctx ends. In a process that has no report, it runs one while work fails.
func (a *Appends) watch(ctx context.Context) {
	for joined, needed := false, true; needed && backoff.Sleep(ctx, probeEvery); {
		failing := a.Check(ctx).Failing()
		a.mu.Lock()
		unreported := a.reporters == 0 && (failing || a.needsReport())
		if needed = failing || unreported || a.suspect.Load() != nil; !needed {
			defer a.endWatch()
			a.endWatch = nil
		}
		a.mu.Unlock()
		if unreported && !joined {
			r, leave := a.Join(ctx)
			defer leave()
			r.Add(a.Logger, a.Report)
			r.addTally(a.tally)
			joined = true
		}
	}
}

// Check is like [Appends.Report], but first probes the database if an append or the last probe has failed. The result is
// failing if no append can succeed.
func (a *Appends) Check(ctx context.Context) Worker {
	if (a.suspect.Load() != nil || a.Report().Failing()) && a.probing.TryLock() {
		defer a.probing.Unlock()
		a.probe(ctx)
	}
	return a.Report()
}

func (a *Appends) probe(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	suspect, before, sql := a.suspect.Load(), a.Report(), a.ProbeSQL
	if suspect != nil && *suspect == DatabaseUnavailable || suspect == nil && before.Failing() && before.LastError.Cause == DatabaseUnavailable {
		sql = "SELECT"
	}
	err := a.DB.AcquireFunc(ctx, func(conn *pgxpool.Conn) error {
		_, err := conn.Exec(ctx, pgsql.Expand(sql, a.Schema))
		if err != nil {
			_, _ = conn.Exec(ctx, "ROLLBACK") // if this fails too, the pool closes the connection
		}
		return err
	})
	if ctx.Err() != nil { // a busy pool proves nothing
		return
	}
	a.suspect.CompareAndSwap(suspect, nil)
	pgsql.ResetIfReadOnly(a.DB, err)
	if err == nil {
		a.tracker.Idle()
		if before.Failing() && before.LastError.Cause != DatabaseUnavailable {
			a.Logger.Info("daybook: appends work again")
		}
		return
	}
	a.tracker.Fail(err, Other)
	now := a.Report().LastError
	if now.Cause != DatabaseUnavailable && (!before.Failing() || before.LastError.Cause != now.Cause) { // Store.Run logs outages
		a.Logger.Error("daybook: appends fail", "cause", string(now.Cause), "object", now.Object, "remedy", now.Cause.Remedy())
	}
}

// Report returns the entry for the report of the process.
func (a *Appends) Report() Worker { return a.tracker.Fill(Worker{Kind: Append, State: "running"}) }

// AddTo includes the appends and the results in the report of r until remove is called.
func (a *Appends) AddTo(r *Reporter) (remove func()) {
	count := func(n int) {
		a.mu.Lock()
		defer a.mu.Unlock()
		a.reporters += n
	}
	count(1)
	leave, uncount := r.Add(a.Logger, a.Report), r.addTally(a.tally)
	return func() {
		uncount()
		leave()
		count(-1)
	}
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
