package fair

import (
	"slices"
	"time"

	"github.com/daybook-go/daybook/internal/command/dispatch/queue"
	"github.com/daybook-go/daybook/internal/worker/retry"
)

const (
	// Threshold is the number of targets whose first attempts must fail in a row to open a breaker.
	Threshold = 20
	// ProbeEvery is the interval at which an open breaker admits an attempt, in all processes together.
	ProbeEvery = time.Second

	// A breaker was opened by poison commands if a probe that starts within falseAlarm succeeds, however slowly. Its
	// threshold then doubles, up to maxDoublings times, until it has stayed closed for forgetAlarms.
	falseAlarm   = 3*ProbeEvery + ProbeEvery/2
	maxDoublings = 6
	forgetAlarms = time.Minute

	// An answered retry earns as much budget as answeredRetry first attempts, which is two failed retries.
	answeredRetry = 10

	// After an outage, attempts start at intervals of rampFirst, which halve every rampStep until rampSteps have passed.
	rampFirst = 250 * time.Millisecond
	rampStep  = 500 * time.Millisecond
	rampSteps = 10
)

// Breaker is the circuit breaker and the retry budget of a lane. Each process counts its own attempts, and shares its
// conclusions through the lane's row.
type Breaker struct {
	queue.Protection
	// Changed is set while the row lacks a change of Protection. Closed is set if that includes the end of an opening.
	Changed, Closed bool

	failed    []string // the keys whose first attempts have failed since the last success
	doublings int
	alarmAt   time.Time
	budget    *retry.Budget // nil until an attempt fails

	probes  int  // counts the probes that this process has claimed, without searches
	probing bool // it has claimed one, which has not started

	// The ramp passes in real time, so that a stopped clock does not freeze it.
	rampFrom, rampNext time.Time
}

// Open reports whether the breaker admits only probes.
func (k *Breaker) Open() bool { return !k.OpenedAt.IsZero() }

// Adopt takes over the state of the lane's row, unless that is older than its own.
func (k *Breaker) Adopt(p queue.Protection, now time.Time) {
	if k.Changed {
		return
	}
	if k.Open() && p.OpenedAt.IsZero() {
		k.failed = nil
	}
	if !p.RecoveredAt.IsZero() && (k.Open() || k.RecoveredAt.IsZero()) {
		k.rampFrom = time.Now().Add(-max(now.Sub(p.RecoveredAt), 0))
	}
	k.Protection = p
}

// Succeed records that the provider has answered an attempt, with a success or a refusal.
func (k *Breaker) Succeed(first bool, started, now time.Time) {
	if started.Before(k.OpenedAt) { // it is no probe, and may have hung through an outage
		started = now
	}
	k.failed = nil
	if first && k.budget != nil {
		k.budget.RecordFirstAttempts(now, 1)
	} else if k.budget != nil {
		k.budget.RecordFirstAttempts(now, answeredRetry)
	}
	switch {
	case !k.Open():
		return
	case started.Sub(k.OpenedAt) < falseAlarm:
		k.doublings = min(k.doublings+1, maxDoublings)
		k.alarmAt = now
		k.Protection = queue.Protection{RetriesAt: k.RetriesAt}
	default:
		k.Protection = queue.Protection{RecoveredAt: now}
		k.rampFrom = time.Now()
		k.budget = nil
	}
	k.probing = false
	k.Changed = true
	k.Closed = true
}

// Fail records a failed attempt for a key, and reports whether it has opened the breaker.
//
// Only first attempts count for the breaker, so that the retries of poison commands cannot open it again and again.
// Only failed retries count for the budget, so that it does not slow a recovery.
func (k *Breaker) Fail(key string, first bool, now time.Time) (opened bool) {
	if k.Open() {
		return false
	}
	if k.budget == nil {
		k.budget = new(retry.Budget)
	}
	if !first {
		if ok, wait := k.budget.AllowRetry(now); !ok && now.Add(wait).After(k.RetriesAt) {
			k.RetriesAt = now.Add(wait)
			k.Changed = true
		}
		return false
	}
	k.budget.RecordFirstAttempts(now, 1)
	if !slices.Contains(k.failed, key) {
		k.failed = append(k.failed, key)
	}
	if now.Sub(k.alarmAt) > forgetAlarms {
		k.doublings = 0
	}
	if len(k.failed) < Threshold<<k.doublings {
		return false
	}
	k.failed = nil
	k.Protection = queue.Protection{OpenedAt: now, ProbeAt: now.Add(ProbeEvery)}
	k.Changed = true
	return true
}

// AdmitsRetry reports whether a failed command may be tried again on its worker.
func (k *Breaker) AdmitsRetry(now time.Time) bool { return !k.Open() && !k.RetriesAt.After(now) }

// delay returns how long a line admits no command.
func (k *Breaker) delay(kind queue.Line, now time.Time) time.Duration {
	switch {
	case k.probing:
		return 0
	case k.Open():
		return Never
	case kind == queue.Retry && k.RetriesAt.After(now):
		return k.RetriesAt.Sub(now)
	}
	return max(time.Until(k.rampNext), 0)
}

// pace returns the interval between two starts during a recovery, and otherwise 0.
func (k *Breaker) pace(now time.Time) time.Duration {
	if steps := now.Sub(k.rampFrom) / rampStep; !k.rampFrom.IsZero() && steps < rampSteps {
		return rampFirst >> max(steps, 0)
	}
	return 0
}

func (k *Breaker) start(now time.Time) {
	k.probing = false
	k.rampNext = now.Add(k.pace(now))
}
