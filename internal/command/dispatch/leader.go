package dispatch

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/command/dispatch/queue"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/internal/worker/lease"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// pollEvery is how often the leader looks for operators' requests while commands are unfinished.
const pollEvery = time.Second

// leader is a dispatcher while it holds the lease. One goroutine reads the source, and passes the commands to the
// scheduler. The loop commits their results, stores those that have to wait, and moves the checkpoint.
//
// The checkpoint passes a command once it has finished or is in the table. Later commands may have reached either
// state too. The next leader recognizes them by their operations and rows.
type leader struct {
	*scheduler
	term       *lease.Term
	reader     consumer.Reader
	readers    sync.WaitGroup
	held, work context.Context // of the lease term
	wake       chan struct{}   // wakes the loop
	room       chan struct{}   // wakes the reader
	horizon    int64           // no earlier leader saw a later position
	tookOver   time.Time       // no earlier leader saw a command that was committed later

	// Used by the loop only.
	lastCommit, storedAt time.Time
	preparedAt           time.Time
	nextReport, nextPoll time.Time

	// Guarded by mu.
	intake
	read       lease.Progress
	reading    bool
	readErr    error
	runErr     error
	handedOver int                 // results that their sagas have committed since the last observation
	cancelled  map[uuid.UUID]int64 // by command, the position up to which an operator has cancelled its copies
}

// lead runs one lease term.
func (d *Dispatcher) lead(t *lease.Term) error {
	reader, err := consumer.NewReader(t, d.source)
	if err != nil {
		return err
	}
	held, stop := context.WithCancel(t.Held)
	work, abandon := context.WithCancel(t.Work)
	defer abandon()
	defer stop()
	l := &leader{
		scheduler: d.scheduler.Load(), term: t, reader: reader, held: held, work: work, read: t.Applied(),
		wake: make(chan struct{}, 1), room: make(chan struct{}, 1), intake: newIntake(), cancelled: map[uuid.UUID]int64{},
	}
	if err := l.takeOver(); err != nil {
		return err
	}
	defer l.resign()
	defer l.readers.Wait()
	defer abandon()
	defer stop()
	if err := l.serveRequests(); err != nil {
		return err
	}
	defer context.AfterFunc(held, func() { backoff.Wake(l.wake) })()
	return l.loop()
}

// takeOver reads what earlier leaders have left, and makes l the scheduler's leader.
func (l *leader) takeOver() error {
	const horizonSQL = `SELECT coalesce(pg_sequence_last_value($1::text::regclass), 0)`
	if err := l.joinPauses(l.held, l.db); err != nil {
		return err
	}
	began := time.Now()
	if err := l.sendBatch(l.held, l.db, func(b *pgx.Batch) {
		b.Queue(horizonSQL, pgsql.Quote(l.schema, "log_position")).QueryRow(func(row pgx.Row) error { return row.Scan(&l.horizon) })
		l.table.Floor(b, 0, &l.floor)
	}); err != nil {
		return fmt.Errorf("commands: take over the waiting commands: %w", err)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.noteTimeline(l.term.Timeline, began)
	l.leading = l
	l.tookOver = time.Now()
	l.switchesAt = time.Time{}
	l.trouble = trouble{}
	l.claims.rebase = l.floor != queue.Empty
	l.surveySoon()
	return nil
}

// resign stops and forgets the commands that have no row. The next leader reads them again.
func (l *leader) resign() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for l.stopRunning() {
		l.mu.Unlock()
		<-l.wake
		l.mu.Lock()
	}
	for c := range l.chains {
		if !c.entries[0].claimed() {
			l.unlist(c)
			delete(l.chains, c)
		}
	}
	for e := range l.entries {
		if !e.claimed() {
			e.chain = nil
		}
	}
	finished, leaving := l.take(false)
	l.drop(finished, leaving)
	l.reportUncommitted(finished)
	for e := range l.entries {
		if !e.claimed() {
			l.forget(e)
		}
	}
	l.leading = nil
	l.surveySoon()
}

// stopRunning cancels the handlers of the commands that have no row, and reports whether there are any. The caller holds mu.
func (l *leader) stopRunning() (any bool) {
	for e := range l.running {
		if !e.claimed() {
			e.stop()
			any = true
		}
	}
	return any
}

func (l *leader) loop() error {
	var delay backoff.Exponential
	for l.work.Err() == nil {
		last := l.resume()
		demanded := l.term.Pace.Changed()
		pause, err := l.step()
		l.mu.Lock()
		if l.readErr != nil && l.held.Err() == nil {
			err = errors.Join(err, l.reader.ReadError(l.readErr))
		}
		err = cmp.Or(err, l.runErr)
		l.readErr = nil
		l.runErr = nil
		running := l.started
		keepsResults := err != nil && service.Unavailable(err) && slices.ContainsFunc(l.finished, func(e *entry) bool { return !e.claimed() })
		l.mu.Unlock()
		switch {
		case err != nil && (running == 0 && !keepsResults || lease.EndsTerm(err)):
			return err
		case err != nil: // ending the lease term would cancel the running handlers, and repeat the finished ones
			l.trackOutage(err)
			delay.Sleep(l.work)
			l.trackOutage(nil)
		case last:
			return l.held.Err()
		default:
			delay.Reset()
			if running > 0 {
				pause = min(pause, reviewEvery)
			}
			stop := context.AfterFunc(demanded, func() { backoff.Wake(l.wake) })
			backoff.SleepOrWake(l.work, max(pause, time.Microsecond), l.wake)
			stop()
		}
	}
	return context.Cause(l.work)
}

// resume starts the reader. It reports whether the next step is the last of the lease term.
func (l *leader) resume() (last bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.held.Err() != nil {
		return l.started == 0
	}
	if from := l.read; !l.reading && l.readErr == nil {
		l.reading = true
		l.readers.Go(func() {
			err := l.reader.Read(l.held, from, l.deliver)
			l.mu.Lock()
			defer l.mu.Unlock()
			l.reading = false
			l.readErr = err
			backoff.Wake(l.wake)
		})
	}
	return false
}

// step does the leader's work, and returns how long the loop may sleep unless it is woken.
func (l *leader) step() (pause time.Duration, err error) {
	if l.timeline.hasLeft(l.term.Timeline) {
		return 0, lease.ErrFailover
	}
	pause, err = l.commit()
	l.reportProgress(l.work, false, &l.nextReport)
	if l.poll(); !l.nextPoll.IsZero() {
		pause = min(pause, time.Until(l.nextPoll))
	}
	return pause, err
}

// poll serves the requests, and checks whether the table is empty again, once commands have been unfinished for pollEvery.
func (l *leader) poll() {
	l.mu.Lock()
	floor := l.floor
	idle := l.buffered == 0 && floor == queue.Empty || l.held.Err() != nil
	l.mu.Unlock()
	switch {
	case idle:
		l.nextPoll = time.Time{}
		return
	case l.nextPoll.IsZero():
	case time.Now().Before(l.nextPoll):
		return
	default:
		if err := errors.Join(l.serveRequests(), l.raiseFloor(floor)); err != nil {
			l.log.Debug("dispatcher: polling the waiting commands failed; will retry", "error", err.Error())
		}
	}
	l.nextPoll = time.Now().Add(pollEvery)
}

func (l *leader) raiseFloor(floor int64) error {
	if floor == queue.Empty {
		return nil
	}
	if err := l.sendBatch(l.held, l.db, func(b *pgx.Batch) { l.table.Floor(b, floor, &floor) }); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.floor = floor
	return nil
}
