package outbox

import (
	"slices"
	"time"

	"github.com/daybook-go/daybook/eventstore"
)

// idleMarkDelay is how long the progress of an idle partition waits for the slowest partition.
const idleMarkDelay = 100 * time.Millisecond

// markTracker selects the progress that a feed reports. A consumer stores one checkpoint for all partitions, plus a row
// for each partition that is ahead of it. Idle partitions therefore advance with the slowest one, which needs no rows.
// They overtake it after idleMarkDelay, so that a stalled partition does not delay consistency tokens in the others.
type markTracker struct {
	reported []eventstore.Position // by partition
	active   []bool                // partitions that received a message since the last batch

	withheld eventstore.Position // the highest unreported position when deadline was set
	deadline time.Time           // zero if everything is reported
}

func newMarkTracker(applied []eventstore.Position) markTracker {
	return markTracker{reported: slices.Clone(applied), active: make([]bool, len(applied))}
}

func (m *markTracker) overdue(now time.Time) bool {
	return !m.deadline.IsZero() && !now.Before(m.deadline)
}

// next returns the marks of the next batch, given how far each partition was read.
func (m *markTracker) next(read []eventstore.Position, now time.Time) (marks []eventstore.Mark) {
	slowest := slices.MinFunc(read, eventstore.Position.Compare)
	if !slowest.Before(m.withheld) {
		m.deadline = time.Time{}
	}
	all := m.overdue(now)
	var withheld eventstore.Position
	for p, at := range read {
		to := slowest
		if all || m.active[p] {
			to, m.active[p] = at, false
		}
		if to.After(m.reported[p]) {
			m.reported[p] = to
			marks = append(marks, eventstore.Mark{Partition: p, Position: to})
		}
		if at.After(m.reported[p]) && at.After(withheld) {
			withheld = at
		}
	}
	if withheld.IsZero() {
		m.deadline = time.Time{}
	} else if m.deadline.IsZero() {
		m.withheld, m.deadline = withheld, now.Add(idleMarkDelay)
	}
	return marks
}
