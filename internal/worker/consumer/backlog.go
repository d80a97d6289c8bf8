package consumer

import (
	"errors"
	"slices"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/store/pagesize"
	"github.com/daybook-go/daybook/internal/worker/crash"
	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/internal/worker/report"
)

// A backlog is applied between the batches of the other tenants, one slice at a time.

const (
	// minSlice is the shortest intended duration of a slice.
	minSlice = 2 * time.Millisecond
	// neighboursFor is how long slices stay short after another tenant had work.
	neighboursFor = 10 * time.Second
	// smallBatch is the most events of a transaction whose duration counts as the usual one.
	smallBatch = 8
	// trendPeriod is the time over which a backlog must shrink. Otherwise its slices get longer.
	trendPeriod = 10 * time.Second
	// pageLifetime limits how long events are kept in memory, because an erasure may change them.
	pageLifetime = time.Second
	// backlogPoll is the time after which a backlog that waits for a checkpoint is tried again.
	backlogPoll = 100 * time.Millisecond
)

// errNoRoom ends a slice at a failed event for which the tenant may block no further key.
var errNoRoom = errors.New("consumer: the tenant has too many blocked keys")

// backlogs is the state of a worker's backlogs that is not stored.
type backlogs struct {
	byKey    map[parking.Key]*backlog
	isolator isolator // of the slices, so that their failures do not slow down the batches
	draining bool     // a slice is being applied
	lastEnd  time.Time

	drains *sizer // of the slices of blocked keys' queues

	neighbourAt time.Time     // when a tenant without a burst last had work
	usual       time.Duration // the moving average of the small transactions of such tenants
}

// backlog is the state of one backlog.
type backlog struct {
	events  []eventstore.RecordedEvent // the next ones; there is no other up to through
	through eventstore.Position
	readAt  time.Time
	outline outline

	sizer    *sizer
	notes    crash.Allowance
	servedAt time.Time
	pollAt   time.Time // it is not tried before this time
	// retryAt is set, by the retrier's clock, if its next event has failed with errNoRoom. It is tried earlier if there is
	// room again.
	retryAt time.Time

	stretch     int // a factor for its slices
	trendAt     time.Time
	trendQueued int64
}

// backlogSlice marks a [Batch] as the next events of a backlog or a queue, which has no others up to through.
type backlogSlice struct {
	parking.BlockedKey
	through eventstore.Position
}

// record adds to c what follows from committing the first n events of a batch, apart from the checkpoint.
func (b Batch) record(c *parking.Changes, n int) {
	if n == len(b.Events) {
		c.AddStatements(b.Queue)
	}
	if b.trial != nil {
		b.trial.Close(c, n == len(b.Events))
	}
	if b.backlog == nil {
		return
	}
	through := b.backlog.through
	if n < len(b.Events) {
		through = before(b.Events[n].Position)
	}
	c.Advance(b.backlog.Key, through, n)
	if !through.Before(b.backlog.Last) {
		c.Release(b.backlog.Key)
	}
}

func before(p eventstore.Position) eventstore.Position { return eventstore.PositionAt(p.Ordinal() - 1) }

func (s *backlogs) noteNeighbours(events int, took time.Duration) {
	s.neighbourAt = time.Now()
	switch {
	case events > smallBatch:
	case s.usual == 0:
		s.usual = took
	default:
		s.usual += (min(took, 2*s.usual) - s.usual) / 8
	}
}

// slice returns how long one tenant's waiting work may keep new events waiting: about as long as their own transaction
// takes, unless no other tenant has had any for a while.
func (l *batchLoop) slice() time.Duration {
	long := l.Pool.Latency.Extend(longSlice)
	if s := &l.backlogs; time.Since(s.neighbourAt) < neighboursFor {
		return min(max(2*s.usual, minSlice), long)
	}
	return long
}

func (l *batchLoop) backlogOf(key parking.BlockedKey) *backlog {
	b := l.backlogs.byKey[key.Key]
	if b == nil {
		b = &backlog{sizer: newSizer(1, l.Config.BatchSize, l.bursts.overhead), stretch: 1, trendAt: time.Now(), trendQueued: key.Queued}
		l.backlogs.byKey[key.Key] = b
		l.w.Logger().Info("tenant is behind; the other tenants go on", "tenant", key.Tenant, "position", key.First.String())
	}
	return b
}

// standsStill reports whether a backlog waits until its tenant has fewer blocked keys, or for one that holds it up.
func (l *batchLoop) standsStill(key parking.BlockedKey) bool {
	return l.guardsCommits() && l.Blocked.WaitsFor(key.Tenant) ||
		l.Retrier.Now().Before(l.backlogOf(key).retryAt) && !l.mayBlock(l.Blocked.Change(), key.Tenant)
}

// catchingUp returns the number of backlogs that do not stand still.
func (l *batchLoop) catchingUp() (n int) {
	for key := range l.Blocked.Backlogs() {
		if !l.standsStill(key) {
			n++
		}
	}
	return n
}

// nextBacklog returns the backlog whose turn it is, and when. The time is zero if there is none. A backlog that stands
// still needs no time, because the worker wakes regularly while a key is blocked.
func (l *batchLoop) nextBacklog() (next parking.BlockedKey, at time.Time) {
	for key := range l.Blocked.Backlogs() {
		b := l.backlogOf(key)
		due := b.servedAt.Add(1) // never zero
		if b.pollAt.After(due) {
			due = b.pollAt
		}
		if (at.IsZero() || due.Before(at)) && !l.standsStill(key) {
			next = key
			at = due
		}
	}
	return next, at
}

// backlogDue returns until when the worker may wait for new events, or zero if no backlog limits that.
func (l *batchLoop) backlogDue() time.Time {
	_, at := l.nextBacklog()
	if soonest := time.Now().Add(parking.MinWait); !at.IsZero() && at.Before(soonest) {
		return soonest
	}
	return at
}

// catchUp applies a slice of one backlog. more reports that the feed has another batch. The events of other tenants may
// be behind many more that join a backlog, so a slice then follows only every longSlice.
func (l *batchLoop) catchUp(more bool) error {
	key, at := l.nextBacklog()
	if at.IsZero() || at.After(time.Now()) || more && time.Since(l.backlogs.lastEnd) < longSlice {
		return nil
	}
	b := l.backlogOf(key)
	err := l.applySlice(key, b)
	b.servedAt = time.Now()
	l.backlogs.lastEnd = b.servedAt
	if errors.Is(err, errNoRoom) {
		b.retryAt = l.Retrier.Now().Add(l.Retrier.Policy.WithDefaults().Cap)
		b.events = nil
		return nil
	}
	l.noteSlice(key, b)
	return err
}

// noteSlice reports what is left of a backlog, and frees the memory that it does not need.
func (l *batchLoop) noteSlice(key parking.BlockedKey, b *backlog) {
	left, exists := l.Blocked.Get(key.Key)
	ref := l.w.spec.Ref
	l.Pool.Reporter(ref.Store).ObserveBacklog(report.Backlog{Consumer: ref.Name, Version: ref.Version, Tenant: key.Tenant, Partition: key.Partition}, left.Queued, l.Retrier.Now())
	if !exists {
		delete(l.backlogs.byKey, key.Key)
		l.w.Logger().Info("tenant has caught up", "tenant", key.Tenant, "since", key.Since)
	} else if len(l.backlogs.byKey) > 2*maxBursts || l.Blocked.WaitsFor(key.Tenant) {
		b.events = nil
		b.outline = outline{}
	}
}

func (l *batchLoop) applySlice(key parking.BlockedKey, b *backlog) error {
	b.retryAt = time.Time{}
	size := l.sliceSize(key, b)
	if err := l.readBacklog(key, b, size); err != nil {
		return err
	}
	n := min(len(b.events), size)
	var whole *outline
	if n > 0 && l.keepsWhole() {
		whole = &b.outline
		var err error
		if n, err = l.completeSlice(key, b, n); err != nil {
			return err
		}
	}
	if i := slices.IndexFunc(b.events[:n], l.waitsInCeiling); i >= 0 {
		n = i
	}
	through := b.through
	if n < len(b.events) {
		through = before(b.events[n].Position)
	}
	if through.Before(key.First) {
		b.pollAt = backoff.NextTick(time.Now(), backlogPoll)
		return nil
	}
	batch := Batch{Events: b.events[:n], backlog: &backlogSlice{key, through}, outline: whole}
	b.events = b.events[n:]
	if n == 0 {
		c := l.Blocked.Change()
		batch.record(c, 0)
		return l.CommitChanges(c)
	}
	began := time.Now()
	l.swapIsolators()
	defer l.swapIsolators()
	l.recovery.exempt = !b.notes.Take(l.Pool, n, l.Config.BatchSize)
	err := l.apply(batch)
	l.recovery.exempt = false
	b.sizer.observe(n, time.Since(began))
	return err
}

// swapIsolators begins or ends a slice.
func (l *batchLoop) swapIsolators() {
	l.isolator, l.backlogs.isolator = l.backlogs.isolator, l.isolator
	l.backlogs.draining = !l.backlogs.draining
}

// sliceSize returns the most events of the next slice. Short slices are less efficient, so those of a backlog that does not
// shrink get longer, up to longSlice or maxPayoff.
func (l *batchLoop) sliceSize(key parking.BlockedKey, b *backlog) int {
	long := l.Pool.Latency.Extend(longSlice)
	if time.Since(b.trendAt) >= trendPeriod {
		if key.Queued >= b.trendQueued && (b.sizer.intended < long || b.stretch < maxPayoff) {
			b.stretch *= 2
		} else if key.Queued < b.trendQueued*9/10 {
			b.stretch = max(b.stretch/2, 1)
		}
		b.trendAt = time.Now()
		b.trendQueued = key.Queued
	}
	payoff := b.stretch
	if time.Since(l.backlogs.neighbourAt) >= neighboursFor {
		payoff *= lonePayoff
	}
	return b.sizer.next(min(l.slice()*time.Duration(b.stretch), long), min(payoff, maxPayoff))
}

// readBacklog reads pages of the log, and keeps the events of the backlog. A page may have few of them. It therefore reads
// on until it has size events, for as long as another transaction would cost.
func (l *batchLoop) readBacklog(key parking.BlockedKey, b *backlog, size int) error {
	began := time.Now()
	needsPage := len(b.events) == 0 || time.Since(b.readAt) > pageLifetime
	if needsPage {
		b.events = nil
		b.through = before(key.First)
		b.readAt = began
	}
	patience := min(b.sizer.overhead.fixed, pageLifetime)
	return l.readBacklogWhile(key, b, func() bool {
		first := needsPage
		needsPage = false
		return first || !pagesize.Full(b.events, size) && time.Since(began) < patience
	})
}

// completeSlice extends a slice of n events to the end of its last append, and returns its new size.
func (l *batchLoop) completeSlice(key parking.BlockedKey, b *backlog, n int) (int, error) {
	end := b.events[n-1].Position.Ordinal()
	for end < min(key.Last.Ordinal(), l.Applied().Floor().Ordinal()) { // an extent may have grown since the outline was read
		e, splits, err := l.extentAt(&b.outline, b.events[0].Position.Ordinal(), end)
		if err != nil {
			return 0, err
		}
		if !splits {
			break
		}
		end = e.Last
	}
	err := l.readBacklogWhile(key, b, func() bool { return b.through.Ordinal() < end })
	return countThrough(b.events, end), err
}

// readBacklogWhile reads pages until the backlog ends or more reports false.
func (l *batchLoop) readBacklogWhile(key parking.BlockedKey, b *backlog, more func() bool) error {
	end := key.Last
	if floor := l.Applied().Floor(); floor.Before(end) {
		end = floor
	}
	return l.readWhile(b, end, key.Holds, more)
}

// readWhile adds the events up to end that keep selects to b, page by page until more reports false.
func (l *batchLoop) readWhile(b *backlog, end eventstore.Position, keep func(*eventstore.RecordedEvent) bool, more func() bool) error {
	for b.through.Before(end) && more() {
		page, err := UpTo(l.w.source, end).ReadPage(l.work, b.through, withByteLimit(l.filter), l.Config.BatchSize)
		if err != nil {
			return l.sourceError(err)
		}
		events := l.unapplied(page.Events)
		for i := range events {
			if keep(&events[i]) {
				b.events = append(b.events, events[i])
			}
		}
		if !page.Through.After(b.through) {
			break
		}
		b.through = page.Through
	}
	return nil
}
