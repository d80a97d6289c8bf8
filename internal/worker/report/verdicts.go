package report

import (
	"cmp"
	"slices"
	"time"
)

const (
	// SuccessWeight is the number of refusals that one success cancels in a streak.
	SuccessWeight = 9
	// MaxBaseline is the number of earlier endings with which a streak is compared.
	MaxBaseline = 200
	// A streak of any length is over after recoveredAfter successes that later refusals have not cancelled.
	recoveredAfter = 5
	// maxClosedTallies limits the closed stores whose verdicts stay in a report.
	maxClosedTallies = 8
)

// Verdicts says how the latest commands of one type were decided in one process, however long ago. It has no faults.
type Verdicts struct {
	Type string `json:"type"`
	// Streak covers the latest commands if nearly all were refused. It is zero after a success.
	Streak Counts `json:"streak,omitzero"`
	// Before covers up to [MaxBaseline] commands before the streak, and SucceededAt is their latest success.
	Before      Counts    `json:"before"`
	SucceededAt time.Time `json:"succeeded_at,omitzero"`
	// Since is when the streak began, and Latest when the last command ended.
	Since  time.Time `json:"since,omitzero"`
	Latest time.Time `json:"latest"`
}

// verdictCounter finds the streak of some work in constant memory.
type verdictCounter struct {
	ring  [MaxBaseline]bool // true for a success
	next  int
	plain Verdicts // without a streak: Before sums the ring

	open Verdicts // with the streak that has begun
	owed int      // the refusals that must follow before the open streak counts again
}

func (v *verdictCounter) count(now time.Time, e Ending) {
	if v.open.Since.IsZero() {
		v.open = v.plain
		v.open.Since = now
		v.owed = 0
	}
	v.open.Streak.count(e)
	v.open.Latest = now
	if e == Succeeded {
		v.owed += SuccessWeight
	} else if v.owed > 0 {
		v.owed--
	}
	if s := v.open.Streak; s.Refused <= SuccessWeight*s.Succeeded || v.owed >= recoveredAfter*SuccessWeight {
		v.open = Verdicts{}
	}
	v.remember(now, e)
}

func (v *verdictCounter) remember(now time.Time, e Ending) {
	switch sum := &v.plain.Before; {
	case sum.Total() < MaxBaseline:
	case v.ring[v.next]:
		sum.Succeeded--
	default:
		sum.Refused--
	}
	v.ring[v.next] = e == Succeeded
	v.next = (v.next + 1) % MaxBaseline
	v.plain.Before.count(e)
	v.plain.Latest = now
	if e == Succeeded {
		v.plain.SucceededAt = now
	}
}

func (v *verdictCounter) current() Verdicts {
	if v.open.Since.IsZero() || v.owed > 0 {
		return v.plain
	}
	return v.open
}

// Verdicts returns the verdicts of each command type, in no order.
func (t *Tally) Verdicts() (all []Verdicts) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	for w, c := range t.counters {
		c.mu.Lock()
		v := c.verdicts.current()
		c.mu.Unlock()
		if w.Kind == CommandWork && w.Name != otherWork && !v.Latest.IsZero() {
			v.Type = w.Name
			all = append(all, v)
		}
	}
	return all
}

// collectVerdicts returns the verdicts of the row, the latest first. It includes closed stores, because the last report
// of a process is the baseline for the next deployment.
func (r *Reporter) collectVerdicts() (all []Verdicts) {
	all = r.tally.Verdicts()
	for _, t := range r.storeTallies(true) {
		all = append(all, t.Verdicts()...)
	}
	slices.SortFunc(all, func(a, b Verdicts) int { return cmp.Or(b.Latest.Compare(a.Latest), cmp.Compare(a.Type, b.Type)) })
	return all[:min(len(all), maxResults)]
}
