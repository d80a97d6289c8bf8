package commands

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/internal/backoff"
	"github.com/daybook-go/daybook/internal/ctxvalue/stage"
)

// waitPoll is how often the leader checks for events that cannot wake it: a simulated clock that has advanced, and an
// abandoned handler that has returned. The check makes no query.
const waitPoll = 10 * time.Millisecond

// limiter enforces one bus.Limit. The leader offers a limited command only if it cannot run it, so the limit holds
// across processes unless they run different code.
type limiter struct {
	*stage.Limit
	ready   []*keyQueue // keys whose first command waits only for this limit and a worker, sorted by rank
	running int
	next    time.Time // no attempt starts earlier
}

// limiters holds the limiters of a leader or a claimant.
type limiters struct {
	all      map[*stage.Limit]*limiter
	tookOver time.Time // when the lease passed from an earlier leader, or zero
}

// limiterFor returns the limiter of a command type, or nil. The caller holds mu.
func (w *workers) limiterFor(in *limiters, commandType string) *limiter {
	limit := w.bus.RouteInfo(commandType).Limit
	if limit != nil && in.all[limit] == nil {
		if in.all == nil {
			in.all = map[*stage.Limit]*limiter{}
		}
		in.all[limit] = &limiter{Limit: limit}
		in.all[limit].pace(in.tookOver)
	}
	return in.all[limit]
}

// pace delays the next attempt, because one may have started at the time last.
func (m *limiter) pace(last time.Time) {
	if m.PerSecond > 0 && !last.IsZero() {
		m.next = last.Add(time.Duration(min(float64(time.Second)/m.PerSecond, math.MaxInt64/2)))
	}
}

// admit counts e against its limit until leaveLimit. The caller holds mu.
func (e *entry) admit() {
	e.limiter.pace(time.Now())
	e.limiter.running++
	e.admitted = true
}

// leaveLimit reverses admit, if e was admitted. The caller holds mu.
func (e *entry) leaveLimit() {
	if e.admitted {
		e.admitted = false
		e.limiter.running--
	}
}

// admitsIn returns 0 if m admits an attempt, and otherwise when to ask again. An abandoned handler counts as running
// until it returns. The caller holds mu.
func (w *workers) admitsIn(m *limiter) time.Duration {
	if m.Concurrency > 0 {
		if m.running >= m.Concurrency {
			return maxHold // the worker that returns starts the next command
		}
		running := m.running
		for _, h := range w.calls.Hung() {
			if w.bus.RouteInfo(h.Label.commandType).Limit == m.Limit {
				running++
			}
		}
		if running >= m.Concurrency {
			return waitPoll
		}
	}
	return max(time.Until(m.next), 0)
}

// takeLimited returns the next command that its limit admits, unless a ready key goes first. The caller holds mu.
func (l *leader) takeLimited() *entry {
	var first *keyQueue
	for _, m := range l.queues.limiters.all {
		if len(m.ready) > 0 && l.admitsIn(m) == 0 {
			if k := m.ready[l.queues.next(m.ready, nil)]; first == nil || k.before(first) {
				first = k
			}
		}
	}
	if first == nil || len(l.queues.ready) > 0 && l.queues.ready[l.queues.next(l.queues.ready, nil)].before(first) {
		return nil
	}
	l.queues.unlist(first)
	e := first.entries[0]
	e.admit()
	return e
}

// setTimer makes the leader schedule again when the next wait ends. The caller holds mu.
func (l *leader) setTimer() {
	q := &l.queues
	if l.stopping() || q.waiting() == 0 {
		return
	}
	wait := maxHold
	if len(q.timed) > 0 {
		if wait = q.timed[0].due.Sub(q.now()); l.clock.simulated {
			wait = min(wait, waitPoll)
		}
	}
	for _, m := range q.limiters.all {
		if len(m.ready) > 0 && len(l.failed) == 0 { // otherwise resume schedules again
			if in := l.admitsIn(m); in > 0 {
				wait = min(wait, in)
			} else if l.freeWorkers() > 0 { // the wait has just ended
				wait = min(wait, time.Millisecond)
			} else { // the claimant's workers do not wake the leader
				wait = min(wait, offerAfter)
			}
		}
	}
	l.timer.Reset(wait)
}

func (l *leader) handleTimer() {
	l.mu.Lock()
	defer l.mu.Unlock()
	idle := len(l.running)+len(l.queues.ready) == 0
	if l.schedule(); idle && len(l.running)+len(l.queues.ready) > 0 {
		backoff.Wake(l.wake) // the loop reports progress and makes offers
	}
}

// waiting returns roughly how many keys wait for a retry or a limit.
func (q *keyQueues) waiting() int {
	n := len(q.timed)
	for _, m := range q.limiters.all {
		n += len(m.ready)
	}
	return n
}

// lineFor returns the list in which k waits for a worker, or nil if its first command is not due. It also lists k in
// q.timed until the command is due or its deadline passes. An expired command is only cancelled, so no limit applies.
func (q *keyQueues) lineFor(k *keyQueue) *[]*keyQueue {
	e := k.entries[0]
	if q.shares.Paused[k.tenant] {
		return &q.paused
	}
	if e.recheck || e.limiter == nil && e.retry.failures == 0 || e.command.PastDeadline(time.Now()) {
		return &q.ready
	}
	now, line := q.now(), &q.ready
	if e.retry.due.After(now) {
		k.due, line = e.retry.due, nil
	} else if e.limiter != nil {
		line = &e.limiter.ready
	}
	if deadline := e.command.Deadline; line != &q.ready && !deadline.IsZero() {
		if expiry := now.Add(min(time.Until(deadline), math.MaxInt64/2)); k.due.IsZero() || expiry.Before(k.due) {
			k.due = expiry
		}
	}
	if !k.due.IsZero() {
		i, _ := slices.BinarySearchFunc(q.timed, k.due, func(k *keyQueue, due time.Time) int { return cmp.Or(k.due.Compare(due), -1) })
		q.timed = slices.Insert(q.timed, i, k)
	}
	return line
}

// unlist removes k from the lists in which it waits, and reports whether it was in one.
func (q *keyQueues) unlist(k *keyQueue) (listed bool) {
	remove := func(list *[]*keyQueue) {
		i := slices.Index(*list, k)
		*list, listed = slices.Delete(*list, i, i+1), true
	}
	if k.line != nil {
		remove(k.line)
	}
	if k.line == &q.ready && k.share != nil {
		k.share.Ready--
	}
	if !k.due.IsZero() {
		remove(&q.timed)
	}
	k.line, k.due = nil, time.Time{}
	return listed
}

// releaseDue enqueues the keys whose wait is over.
func (q *keyQueues) releaseDue() {
	if len(q.timed) == 0 {
		return
	}
	for now := q.now(); len(q.timed) > 0 && !q.timed[0].due.After(now); {
		k := q.timed[0]
		q.unlist(k)
		q.enqueue(k)
	}
}

// retryLater enqueues a command that has given up its worker.
func (q *keyQueues) retryLater(e *entry) {
	if e.retry.failures > 0 {
		q.retrying[e] = e.retry
	}
	q.enqueue(e.key)
}

// interrupt ends the wait of a saga's command, because its undo or a resend has arrived. If the command is running, its
// next wait is skipped.
func (q *keyQueues) interrupt(id uuid.UUID) {
	k := q.sagaKeys[id]
	if k == nil {
		return
	}
	for _, e := range k.entries { // earlier resends have the same ID
		e.recheck = e.recheck || e.command.ID == id
	}
	if k.line != &q.ready && k.entries[0].recheck && q.unlist(k) {
		q.enqueue(k)
	}
}
