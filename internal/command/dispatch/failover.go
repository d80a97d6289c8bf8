package dispatch

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/keydetail"
	"github.com/daybook-go/daybook/internal/base/outage"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// A failover can lose the commit that sent a command, and the commits of its handler. A command in memory is therefore
// valid only on the PostgreSQL timeline on which it was read. On another one, the dispatcher cancels and forgets it, as a
// crash would. The commands that have survived are read again.

// trustTimeline is how long an answer of the primary rules out that another server has replaced it.
const trustTimeline = 100 * time.Millisecond

var (
	errFailover   = outage.Mark(errors.New("commands: the database failed over: the command runs again unless its commit was lost"))
	errInRecovery = outage.Mark(errors.New("the server is a standby"))
)

// timelineWatch is a dispatcher's knowledge of the primary's timeline.
type timelineWatch struct {
	current atomic.Int64  // 0 before the first answer, and if the server hides it
	asking  chan struct{} // a lock, so that concurrent callers share a query

	mu       sync.Mutex
	seenAt   time.Time // when the latest statement that found current was sent
	outageAt time.Time // earlier answers are not trusted
}

// hasLeft reports whether the primary is known to be on another timeline.
func (w *timelineWatch) hasLeft(timeline int64) bool {
	return timeline != 0 && timeline != w.current.Load()
}

// record stores the answer to a statement, and reports whether it shows a failover.
func (w *timelineWatch) record(timeline int64, sentAt time.Time) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if timeline == 0 || sentAt.Before(w.seenAt) {
		return false
	}
	w.seenAt = sentAt
	former := w.current.Swap(timeline)
	return former != 0 && former != timeline
}

func (w *timelineWatch) noteOutage() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.outageAt = time.Now()
}

// trustedAfter returns the time after which an answer must have been requested to be trusted now.
func (w *timelineWatch) trustedAfter() time.Time {
	w.mu.Lock()
	defer w.mu.Unlock()
	if recent := time.Now().Add(-trustTimeline); recent.After(w.outageAt) {
		return recent
	}
	return w.outageAt
}

func (w *timelineWatch) seenAfter(t time.Time) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.seenAt.After(t)
}

// noteTimeline records the timeline that a statement has found. After a failover it cancels the running commands, and
// wakes the goroutines that forget them. The caller holds mu.
func (s *scheduler) noteTimeline(timeline int64, sentAt time.Time) {
	if !s.timeline.record(timeline, sentAt) {
		return
	}
	if len(s.entries) > 0 {
		s.log.Warn("the database failed over, so the dispatcher drops the commands in memory; they run again unless their commits were lost",
			"commands", len(s.entries))
	}
	for e := range s.running {
		e.stop()
	}
	if s.leading != nil {
		backoff.Wake(s.leading.wake)
	}
	s.surveySoon()
}

// checkTimeline returns errFailover unless the primary is still on the timeline of e.
func (d *Dispatcher) checkTimeline(ctx context.Context, e *entry) error {
	if e.timeline == 0 {
		return nil
	}
	var err error
	if !e.readAt.After(d.timeline.trustedAfter()) {
		err = d.refreshTimeline(ctx)
	}
	if d.timeline.hasLeft(e.timeline) {
		return errFailover
	}
	return err
}

// refreshTimeline asks for the timeline, unless a recent statement has found it. It waits out an outage.
func (d *Dispatcher) refreshTimeline(ctx context.Context) error {
	after := d.timeline.trustedAfter()
	if d.timeline.current.Load() == 0 || d.timeline.seenAfter(after) {
		return nil
	}
	select {
	case d.timeline.asking <- struct{}{}:
		defer func() { <-d.timeline.asking }()
	case <-ctx.Done():
		return ctx.Err()
	}
	s := d.scheduler.Load()
	var delay backoff.Exponential
	for !d.timeline.seenAfter(after) && s.work.Err() == nil { // a dispatcher that has stopped has no connections
		err := s.readTimeline(ctx)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err == nil || !service.Unavailable(err) {
			return err
		}
		d.trackOutage(err)
		delay.Sleep(ctx)
		d.trackOutage(nil)
	}
	return nil
}

func (s *scheduler) readTimeline(ctx context.Context) error {
	const sql = `SELECT ` + eventlog.TimelineSQL + `, pg_is_in_recovery()`
	var timeline int64
	var standby bool
	sentAt := time.Now()
	if err := s.db.QueryRow(ctx, s.expand(sql)).Scan(&timeline, &standby); err != nil {
		return fmt.Errorf("commands: check for a failover: %w", err)
	}
	if standby {
		return errInRecovery
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.noteTimeline(timeline, sentAt)
	return nil
}

// fenceWrites returns a fence that makes appends and enqueues fail after a failover. The fence ends when returned is set,
// because a handler may pass the values of its context on to other work.
func (d *Dispatcher) fenceWrites(e *entry, returned *atomic.Bool) keydetail.Fence {
	return func(ctx context.Context) error {
		if returned.Load() {
			return nil
		}
		return d.checkTimeline(ctx, e)
	}
}

// dropOutdated forgets the claimed commands of an earlier timeline that are not running. Their claims expire. Releasing
// them could let a command overtake one whose removal was lost. The caller holds mu.
func (c *claimant) dropOutdated() {
	isOutdated := func(e *entry) bool { return e.claimed() && c.timeline.hasLeft(e.timeline) }
	if !slices.ContainsFunc(c.finished, isOutdated) && !slices.ContainsFunc(c.leaving, isOutdated) {
		return
	}
	for chain := range c.chains {
		if isOutdated(chain.entries[0]) {
			c.evict(chain)
		}
	}
	isCurrent := func(e *entry) bool { return !isOutdated(e) }
	finished, leaving := c.take(true)
	finished = slices.DeleteFunc(finished, isCurrent)
	c.drop(finished, slices.DeleteFunc(leaving, isCurrent))
	c.reportUncommitted(finished)
}
