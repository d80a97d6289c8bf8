package commands

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/backoff"
	"github.com/daybook-go/daybook/internal/consumer"
	"github.com/daybook-go/daybook/internal/worker/lease"
	"github.com/daybook-go/daybook/internal/worker/logtail"
)

// commitEvery spaces the commits during a backlog, so that each stores more verdicts.
const commitEvery = 4 * time.Millisecond

// leader is a dispatcher while it holds the lease. It alone orders commands. One goroutine reads them into per-key
// queues, workers or other processes run the first of each key, and the loop commits the verdicts.
//
// The checkpoint never passes an unfinished command. A successor skips the finished ones after it by their operations.
type leader struct {
	*workers
	term       *lease.Term
	reader     consumer.Reader
	held, work context.Context // no command starts after held ends; work is for those that have started
	room       chan struct{}   // for the reader

	// Set by adopt.
	canOffer bool
	horizon  int64   // no predecessor saw a later position
	adopted  []int64 // positions that were claimed under a predecessor

	// Used by the loop only.
	lastCommit, nextSkip, nextPoll time.Time
	lastClaim, nextReview          time.Time
	elsewhere                      int // commands that others finished since the last observation

	// Guarded by mu.
	queues   keyQueues
	read     lease.Progress
	reading  bool
	readErr  error
	failed   []*entry // could not start, because of startErr
	startErr error
	offered  []*entry
	yielding bool
	lastUndo time.Time // when an undo was last read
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
		workers: newWorkers(d), term: t, reader: reader, held: held, work: work, room: make(chan struct{}, 1), read: t.Applied(),
		queues: newKeyQueues(d.cfg.BatchSize),
	}
	defer d.blocked.Store(nil)
	defer l.group.Wait()
	defer abandon()
	defer stop()
	if err := l.adopt(); err != nil {
		return err
	}
	defer context.AfterFunc(held, func() { signal(l.wake) })()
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
		err, l.readErr, l.startErr = cmp.Or(err, l.startErr), nil, nil
		running, pause := len(l.running), l.pause()
		last = last && running+len(l.ended) == 0
		l.mu.Unlock()
		switch {
		case err != nil && (running == 0 || lease.EndsTerm(err)):
			return err
		case err != nil: // ending the tenure would cancel the running handlers
			l.waits(err)
			delay.Sleep(l.work)
			l.waits(nil)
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

// resume starts the reader and the commands that wait. It reports whether the next step may be the tenure's last.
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
			signal(l.wake)
		})
	}
	if l.startErr == nil {
		for _, e := range l.failed {
			l.queues.enqueue(e.key)
		}
		l.failed = nil
	}
	l.schedule()
	return false
}

func (l *leader) step() error {
	err := errors.Join(l.pollOffers(), l.refill(), l.commit())
	l.report(l.work)
	l.reviewHandovers()
	return err
}

// pause returns how long the loop may sleep unless it is woken. The caller holds mu.
func (l *leader) pause() time.Duration {
	pause := time.Hour
	switch {
	case len(l.ended) > 0:
		pause = time.Until(l.lastCommit.Add(commitEvery))
	case len(l.running)+len(l.queues.ready) > 0:
		pause = offerAfter
	case !l.term.Applied().Covers(l.checkpoint()):
		pause = time.Until(l.nextSkip)
	}
	if len(l.offered) > 0 {
		pause = min(pause, time.Until(l.nextPoll))
	}
	return max(pause, time.Microsecond)
}

// deliver queues a batch of the feed and waits until there is room for another.
func (l *leader) deliver(events []eventstore.RecordedEvent, read lease.Progress) error {
	entries, err := l.decode(events)
	if err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, e := range entries {
		l.queues.add(e)
		if e.command.Undoes != uuid.Nil {
			l.lastUndo = time.Now()
		}
	}
	l.read = read
	l.schedule()
	signal(l.wake)
	for l.queues.saturated() && l.held.Err() == nil {
		l.mu.Unlock()
		backoff.SleepOrWake(l.held, time.Hour, l.room)
		l.mu.Lock()
	}
	return nil
}

func (l *leader) decode(events []eventstore.RecordedEvent) ([]*entry, error) {
	entries, err := l.entries(l.work, events, l.horizon)
	for _, e := range entries {
		e.offer.stored = slices.Contains(l.adopted, e.position())
	}
	return entries, err
}

// refill reads the commands that did not fit into their key's queue. The keys share half of the buffer.
func (l *leader) refill() error {
	l.mu.Lock()
	drained, shares := l.queues.drained(), 2*len(l.queues.keys)
	l.mu.Unlock()
	for _, k := range drained {
		events, err := l.readCommands(l.work, byKeySQL, k.partition, k.name, k.from, k.through,
			min(maxBuffered/shares+1, l.cfg.BatchSize), maxBufferedBytes/shares)
		if err != nil {
			return err
		}
		if len(events) == 0 {
			return fmt.Errorf("commands: the command at position %d is no longer in the outbox", k.through)
		}
		asked := time.Now()
		entries, err := l.decode(events)
		if err != nil {
			return err
		}
		l.mu.Lock()
		if !l.lastUndo.Before(asked) { // it could not wait for these commands, so their steps must be checked again
			for _, e := range entries {
				e.asked = time.Time{}
			}
		}
		l.queues.refill(k.name, entries, events[len(events)-1].Position.Ordinal())
		l.schedule()
		l.mu.Unlock()
		signal(l.wake)
	}
	return nil
}

// schedule starts commands on the free workers. The caller holds mu.
func (l *leader) schedule() {
	for !l.stopping() && len(l.failed) == 0 && l.free() > 0 {
		e := l.next()
		if e == nil {
			break
		}
		if !e.left.hung {
			e.left.through = e.key.entries[len(e.key.entries)-1].position()
		}
		l.start(l.work, e, l.withdrawAndExecute, l.done)
	}
	if !l.queues.saturated() {
		signal(l.room)
	}
}

// done handles the return of a worker. The caller holds mu.
func (l *leader) done(e *entry, err error) {
	switch h, handedOver := errors.AsType[*handover](err); {
	case handedOver:
		e.offer, l.offered = offer{since: time.Now(), handover: h}, append(l.offered, e)
	case errors.Is(err, errClaimed):
		e.offer.claimed, l.offered = true, append(l.offered, e)
	case err != nil:
		l.failed, l.startErr = append(l.failed, e), err
	default:
		left := e.left.after(*e.verdict, time.Since(cmp.Or(e.began, time.Now())))
		if behind := e.key.entries[1:]; left.hung && len(behind) > 0 && behind[0].position() <= left.through {
			behind[0].left = left
		}
		if e.verdict.stored { // any other verdict could change in a rerun, so its key waits for the commit
			l.queues.remove(e)
		}
	}
	l.schedule()
}

// checkpoint returns the progress that can be committed with the verdicts. The last commits of a tenure move each
// partition separately, because a successor of an older release reruns all that follows. The caller holds mu.
func (l *leader) checkpoint() lease.Progress {
	return l.term.Before(l.read, l.queues.unfinished(), l.stopping())
}

// protect keeps a successor of an older release, which skips no finished commands, from overturning a verdict. It
// moves the checkpoint of the verdict's partition past it, or else sends it back to be sealed. The caller holds mu.
func (l *leader) protect(to lease.Progress) lease.Progress {
	l.ended = slices.DeleteFunc(l.ended, func(e *entry) bool {
		v := *e.verdict
		if v.irrevocable() || covers(to, e) {
			return false
		}
		if covers(l.term.Before(l.read, l.queues.unfinished(), true), e) {
			to = to.Raise(l.term.Last+1, eventstore.Position{}, []eventstore.Mark{{Partition: e.event.Partition, Position: e.event.Position}})
			return false
		}
		e.verdict = nil
		l.start(l.work, e, func(ctx context.Context, e *entry) (verdict, error) { return l.seal(ctx, e.command, v) }, l.done)
		return true
	})
	return to
}

func covers(p lease.Progress, e *entry) bool {
	return !e.event.Position.After(p.At(e.event.Partition))
}

// commit stores the verdicts, their replies, new offers and the checkpoint in one transaction.
func (l *leader) commit() error {
	began := time.Now()
	l.mu.Lock()
	stopping, backlog := l.stopping(), l.queues.count > len(l.running)+len(l.offered)
	if n := len(l.ended); backlog && !stopping && len(l.running) > 0 && n > 0 && n < l.cfg.BatchSize/2 && began.Sub(l.lastCommit) < commitEvery {
		l.mu.Unlock()
		return nil
	}
	to, read := l.protect(l.checkpoint()), l.read
	ended, offers := slices.Clone(l.ended), l.newOffers()
	plan := newBatch(l.Dispatcher, ended)
	plan.offers = l.offerArgs(offers)
	l.mu.Unlock()

	var err error
	switch {
	case len(ended)+len(offers) > 0:
		err = l.reader.Commit(plan, to)
		l.lastCommit = time.Now()
	case l.term.Applied().Covers(to), began.Before(l.nextSkip) && !stopping:
		return nil
	default:
		err = l.reader.Skip(to)
	}
	l.nextSkip = backoff.NextTick(time.Now(), logtail.IdleTick)
	if n := len(ended) + l.elsewhere; n > 0 && l.cfg.Observer != nil {
		l.cfg.Observer.ObserveBatch(eventstore.BatchObservation{
			Consumer: dispatcherName, Version: dispatcherVersion, Events: n, Through: to.Floor(), Duration: time.Since(plan.began(began)), Err: err,
		})
	}
	if err != nil {
		return err
	}
	if len(ended) > 0 && !to.Covers(read) {
		l.cfg.probe(probeTold)
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	l.elsewhere = 0
	l.dropEnded(len(ended))
	for _, e := range ended {
		if !e.verdict.stored {
			l.queues.remove(e)
		}
	}
	for _, e := range offers {
		e.offer.stored = true
	}
	l.schedule()
	signal(l.wake) // a key may need a refill
	return nil
}
