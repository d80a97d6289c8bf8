package schedule

import (
	"fmt"
	"time"
)

const (
	// These limits bound one decision. The next decision handles the remaining slots.
	maxSlotsPerDecision  = 1000
	maxStartsPerDecision = 100
	// blockedRecheck is how often a schedule is checked while an open firing blocks it. This is a fallback, because the
	// end of the firing triggers a check at once.
	blockedRecheck = time.Second
)

// scheduleRow is a row of the schedules table.
type scheduleRow struct {
	job, tenant      string
	expression, zone string
	missed           Missed
	overlap          Overlap
	tooLate          time.Duration
	next             time.Time
	last             *time.Time // the last slot that was started or missed
	seen             time.Time
}

// decision says which due slots of a schedule start and which are missed.
type decision struct {
	missed    []missedSlot
	start     []time.Time
	replace   bool      // cancel the open firings
	blocked   bool      // wait for the open firings
	last      time.Time // the last slot in missed or start; zero if there is none
	next      time.Time // the first slot that is undecided
	recheckAt time.Time
}

type missedSlot struct {
	slot   time.Time
	reason string
}

// decide applies the schedule's policies to the slots that are due at now. open says whether the schedule has an
// unfinished firing. decide is a pure function, and derives each slot from the previous one, never from now.
func (r scheduleRow) decide(c calendar, now time.Time, open bool) (decision, error) {
	d := decision{next: r.next, recheckAt: r.next}
	if r.next.After(now) {
		return d, nil
	}
	if open && r.overlap == Forbid {
		d.blocked, d.recheckAt = true, now.Add(blockedRecheck)
		return d, nil
	}
	for n := 0; !d.next.After(now); n++ {
		if r.overlap == Forbid && len(d.start) > 0 {
			break // the next slot must wait for this firing
		}
		if n == maxSlotsPerDecision || len(d.start) == maxStartsPerDecision {
			break
		}
		slot := d.next
		following, err := c.next(slot)
		if err != nil {
			return decision{}, err
		}
		d.last, d.next = slot, following
		switch late := now.Sub(slot); {
		case r.missed != All && !following.After(now):
			d.missed = append(d.missed, missedSlot{slot, "a later slot was due"})
		case r.isTooLate(late):
			d.missed = append(d.missed, missedSlot{slot, tooLateReason(late)})
		default:
			d.start = append(d.start, slot)
		}
	}
	d.replace = r.overlap == Replace && open && len(d.start) > 0
	d.recheckAt = d.next
	return d, nil
}

// isTooLate reports whether a slot that is overdue by the given duration may no longer start.
func (r scheduleRow) isTooLate(by time.Duration) bool {
	limit := r.tooLate
	if limit == 0 && r.missed == Skip {
		limit = skipGrace
	}
	return limit > 0 && by > limit
}

func tooLateReason(by time.Duration) string {
	return fmt.Sprintf("too late to start: overdue by %v", by.Round(time.Second))
}
