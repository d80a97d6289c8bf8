package commands

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/backoff"
	"github.com/daybook-go/daybook/internal/consumer"
	"github.com/daybook-go/daybook/internal/pg/pagesize"
	"github.com/daybook-go/daybook/internal/worker/lease"
	"github.com/daybook-go/daybook/outbox/commands/internal/fair"
)

// commitEvery spaces the commits during a backlog, so that each stores more results.
const commitEvery = 4 * time.Millisecond

// leader is a dispatcher while it holds the lease. Only the leader orders commands. One goroutine reads them into
// per-key queues, workers or other processes run the first command of each key, and the loop commits the results.
//
// The checkpoint never passes an unfinished command. Commands after the checkpoint may have finished; the next leader
// skips them, because their operations are finished.
type leader struct {
	*workers
	term       *lease.Term
	reader     consumer.Reader
	held, work context.Context // no command starts after held ends; running commands use work
	room       chan struct{}   // wakes the reader when the queues have room

	// Set by adoptOffers.
	canOffer bool
	horizon  int64   // no earlier leader saw a later position
	adopted  []int64 // positions that were claimed under an earlier leader

	// Used by the loop only.
	lastCommit, nextSkip, nextPoll   time.Time
	lastClaim, nextReview, nextStore time.Time
	finishedElsewhere                int       // commands that other processes finished since the last observation
	servesRequests                   bool      // the role may read the requests of operators
	nextRequests                     time.Time // zero while there are no unfinished commands
	nextPaused                       time.Time // zero while no paused tenant has commands

	knowsPaused bool // used by the reader only

	// Guarded by mu.
	queues    keyQueues
	read      lease.Progress
	reading   bool
	readErr   error
	failed    []*entry // commands that stopped with runErr and must be queued again
	runErr    error
	offered   []*entry
	yielding  bool
	lastUndo  time.Time             // when an undo was last read
	timer     *time.Timer           // ends the waits for retries and limits
	unstored  map[*entry]retryState // failures that the operations do not show yet
	cancelled map[uuid.UUID]int64   // by command, the position up to which an operator has cancelled its copies
}

// lead runs one lease term.
func (d *Dispatcher) lead(t *lease.Term) error {
	reader, err := consumer.NewReader(t, d.source)
	if err != nil {
		return err
	}
	held, stop := context.WithCancel(t.Held)
	work, abandon := context.WithCancel(t.Work)
	l := &leader{
		workers: newWorkers(d, true), term: t, reader: reader, held: held, work: work, room: make(chan struct{}, 1), read: t.Applied(),
		queues: newKeyQueues(d.cfg.BatchSize), unstored: map[*entry]retryState{}, cancelled: map[uuid.UUID]int64{},
	}
	l.queues.now = d.clock.now
	if t.Epoch() > 1 {
		l.queues.limiters.tookOver = time.Now()
	}
	l.queues.maxBuffered, l.queues.maxUnordered = cmp.Or(d.cfg.maxBuffered, maxBuffered), cmp.Or(d.cfg.maxUnordered, maxUnordered)
	l.timer = time.AfterFunc(maxHold, l.handleTimer)
	d.leading.Store(l)
	defer d.leading.Store(nil)
	defer d.blocked.Store(nil)
	defer func() { d.reportUncommitted(l.finished) }()
	defer l.group.Wait()
	defer abandon()
	defer func() {
		l.mu.Lock() // the timer must not start a command after this
		defer l.mu.Unlock()
		stop()
		l.timer.Stop()
	}()
	if err := l.adoptOffers(); err != nil {
		return err
	}
	if err := l.serveRequests(); err != nil {
		return err
	}
	defer context.AfterFunc(held, func() { backoff.Wake(l.wake) })()
	return l.loop()
}

func (l *leader) loop() error {
	var delay backoff.Exponential
	for l.work.Err() == nil {
		last := l.resume()
		err := l.step()
		l.mu.Lock()
		if l.readErr != nil && !l.stopping() {
			err = errors.Join(err, l.reader.ReadError(l.readErr))
		}
		err, l.readErr, l.runErr = cmp.Or(err, l.runErr), nil, nil
		running, pause := len(l.running), l.pause()
		last = last && running+len(l.finished) == 0
		l.mu.Unlock()
		switch {
		case err != nil && (running == 0 || lease.EndsTerm(err)):
			return err
		case err != nil: // ending the lease term would cancel the running handlers
			l.trackOutage(err)
			delay.Sleep(l.work)
			l.trackOutage(nil)
		case last:
			return cmp.Or(l.held.Err(), lease.ErrHandOver)
		default:
			delay.Reset()
			backoff.SleepOrWake(l.work, pause, l.wake)
		}
	}
	return context.Cause(l.work)
}

func (l *leader) stopping() bool { return l.yielding || l.held.Err() != nil }

// resume starts the reader and the waiting commands. It reports whether the next step may be the last of the lease
// term.
func (l *leader) resume() (last bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.stopping() {
		return len(l.running) == 0
	}
	if from := l.read; !l.reading && l.readErr == nil {
		l.reading = true
		l.group.Go(func() {
			err := l.reader.Read(l.held, from, l.deliver)
			l.mu.Lock()
			defer l.mu.Unlock()
			l.reading, l.readErr = false, err
			backoff.Wake(l.wake)
		})
	}
	if l.runErr == nil {
		for _, e := range l.failed {
			l.queues.enqueue(e.key)
		}
		l.failed = nil
	}
	l.schedule()
	return false
}

func (l *leader) step() error {
	if err := l.pollPaused(); lease.EndsTerm(err) {
		return err
	} else if err != nil {
		l.log.Warn("dispatcher: checking the paused tenants failed; will retry", "error", err.Error())
	}
	err := errors.Join(l.pollOffers(), l.refill(), l.commit())
	l.reportProgress(l.work)
	l.storeRetries()
	l.reviewHandovers()
	l.pollRequests()
	return err
}

// pause returns how long the loop may sleep unless it is woken. The caller holds mu.
func (l *leader) pause() time.Duration {
	pause := time.Hour
	switch {
	case len(l.finished) > 0:
		pause = time.Until(l.lastCommit.Add(commitEvery))
	case len(l.running)+len(l.queues.ready) > 0:
		pause = offerAfter
	case !l.term.Applied().Covers(l.checkpoint()):
		pause = time.Until(l.nextSkip)
	}
	if len(l.offered) > 0 {
		pause = min(pause, time.Until(l.nextPoll))
	}
	if len(l.unstored) > 0 {
		pause = min(pause, time.Until(l.nextStore))
	}
	for _, next := range [...]time.Time{l.nextRequests, l.nextPaused} {
		if !next.IsZero() {
			pause = min(pause, time.Until(next))
		}
	}
	return max(pause, time.Microsecond)
}

// deliver queues a batch from the source and waits until there is room for another.
func (l *leader) deliver(events []eventstore.RecordedEvent, read lease.Progress) error {
	entries, err := l.decode(events, l.horizon)
	if err == nil && !l.knowsPaused && slices.ContainsFunc(entries, func(e *entry) bool { return e.tenant != "" }) {
		err = l.readPaused()
		l.knowsPaused = err == nil
	}
	if err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, e := range entries {
		if e.fromSaga {
			l.queues.interrupt(e.command.ID)
		}
		if e.command.Undoes != uuid.Nil {
			l.lastUndo = time.Now()
			l.queues.interrupt(e.command.Undoes)
		}
		l.queues.add(e)
	}
	l.read = read
	l.schedule()
	backoff.Wake(l.wake)
	for l.queues.saturated() && l.held.Err() == nil {
		l.mu.Unlock()
		backoff.SleepOrWake(l.held, time.Hour, l.room)
		l.mu.Lock()
	}
	return nil
}

func (l *leader) decode(events []eventstore.RecordedEvent, horizon int64) ([]*entry, error) {
	entries, err := l.decodeEntries(l.work, events, horizon)
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, e := range entries {
		_, final := e.sagaRow.finalResult()
		e.recheck = e.fromSaga && final
		e.offer.stored, e.limiter = slices.Contains(l.adopted, e.position()), l.limiterFor(&l.queues.limiters, e.command.Type)
	}
	return entries, err
}

// refill reads the commands that did not fit into their key's queue or their type's backlog. The keys share half of the buffer.
func (l *leader) refill() error {
	l.mu.Lock()
	drained, shares := append(l.queues.drained(), l.queues.dueBacklogs()...), 2*len(l.queues.keys)
	l.mu.Unlock()
	for _, k := range drained {
		sql, count, size := withoutTargetSQL, l.queues.backlogPage(), pagesize.Bytes
		if !k.unordered {
			sql, count, size = byKeySQL, min(l.queues.maxBuffered/shares+1, l.cfg.BatchSize), maxBufferedBytes/shares
		} else if l.bus.RouteInfo(k.name).Call {
			sql = byTypeSQL
		}
		if err := l.reread(k.tenant, fair.Range{From: k.from, Through: k.through}, func(entries []*entry, through int64) {
			if k.unordered {
				l.queues.refillBacklog(k, entries, through)
			} else {
				l.queues.refill(k.name, entries, through)
			}
		}, sql, k.partition, k.name, k.from, k.through, count, size, k.tenant); err != nil {
			return err
		}
	}
	return l.refillTenant()
}

// reread reads a page of a range that was left in the outbox. It calls buffer with mu held, and passes the unfinished
// commands and the last position of the page.
func (l *leader) reread(tenant string, r fair.Range, buffer func([]*entry, int64), sql string, args ...any) error {
	events, err := l.readCommands(l.work, sql, args...)
	horizon, lost := l.horizon, len(events) == 0
	if tenant != "" {
		horizon = math.MaxInt64 // an operator may have cancelled a command during a pause
		if err == nil && lost { // a tenant's commands are also removed with the tenant
			err = l.db.QueryRow(l.work, l.expand(cleanedSQL), r.From).Scan(&lost)
		}
	}
	if err != nil {
		return err
	} else if lost {
		return fmt.Errorf("commands: the command at position %d is no longer in the outbox", r.Through)
	} else if len(events) > 0 {
		r.Through = events[len(events)-1].Position.Ordinal()
	}
	readAt := time.Now()
	entries, err := l.decode(events, horizon)
	if err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.lastUndo.Before(readAt) { // an undo read meanwhile could not wait for these commands, so reread their saga rows
		for _, e := range entries {
			e.sagaReadAt = time.Time{}
		}
	}
	buffer(entries, r.Through)
	l.schedule()
	backoff.Wake(l.wake)
	return nil
}

const cleanedSQL = `SELECT EXISTS (SELECT FROM {schema}.outbox_topics t WHERE t.topic = 'commands' AND t.cleaned >= $1)`

// schedule starts commands on the free workers. The caller holds mu.
func (l *leader) schedule() {
	l.queues.releaseDue()
	for !l.stopping() && len(l.failed) == 0 {
		var e *entry
		if l.freeWorkers() <= 0 {
			e = l.takeSpare()
		} else if e = l.takeLimited(); e == nil {
			e = l.takeNext()
		}
		if e == nil {
			break
		}
		if e.limiter == nil { // its handler may have been registered after it was read
			e.limiter = l.limiterFor(&l.queues.limiters, e.command.Type)
		}
		if e.recheck || e.retry.failures > 0 {
			e.recheck, e.sagaReadAt, e.retry.due = false, time.Time{}, l.clock.now()
		}
		if !e.budget.hung {
			e.budget.through = e.key.entries[len(e.key.entries)-1].position()
		}
		l.start(l.work, e, l.withdrawAndExecute, l.handleReturn)
	}
	l.setTimer()
	if !l.queues.saturated() {
		backoff.Wake(l.room)
	}
}

// handleReturn updates the queues after a worker has returned. The caller holds mu.
func (l *leader) handleReturn(e *entry, err error) {
	e.leaveLimit()
	switch h, handedOver := errors.AsType[*handover](err); {
	case errors.Is(err, errWaits):
		if e.retry.failures > 0 {
			l.unstored[e] = e.retry
		}
		l.queues.retryLater(e)
	case errors.Is(err, errPaused):
		l.queues.shares.Paused[e.tenant] = true
		l.queues.setPaused(l.queues.shares.Paused)
		l.queues.enqueue(e.key)
	case handedOver:
		e.offer, l.offered = offer{since: time.Now(), handover: h}, append(l.offered, e)
	case errors.Is(err, errClaimed):
		e.offer.claimed, l.offered = true, append(l.offered, e)
	case err != nil:
		l.failed, l.runErr = append(l.failed, e), err
	default:
		budget := e.budget.after(*e.result, time.Since(cmp.Or(e.began, time.Now())))
		if behind := e.key.entries[1:]; budget.hung && len(behind) > 0 && behind[0].position() <= budget.through {
			behind[0].budget = budget
		}
		if e.result.stored { // any other result could change in a rerun, so its key waits for the commit
			l.queues.remove(e)
		}
	}
	l.schedule()
}
