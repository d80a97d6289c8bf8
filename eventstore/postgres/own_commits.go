package postgres

import (
	"slices"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/worker/logtail"
)

// maxPassedOn is the most events or messages that a commit passes to the consumers of its process. A larger commit shares
// the cost of a read among enough of them.
const maxPassedOn = 8

// passOn gives the consumers of this process the rows of a commit that directly follow a mark, and wakes all readers.
// The consumers then need no query. It reports false if it did neither.
func (s *Store) passOn(m logtail.Mark, events []eventstore.RecordedEvent, messages []logtail.Row) bool {
	last := m.Through + int64(len(events)+len(messages))
	if s.breaks.has(m.Through) { // before a consumer can get the events
		s.breaks.record(last, true)
	}
	if !s.tail.Extend(m, events, messages) {
		return false
	}
	raise(&s.head.highest, last)
	raise(&s.head.safe, last)
	s.head.risen.Broadcast()
	// The transaction may have held back later commits. recordHead writes wakeUps after highest.
	if int64(s.wake.Generation()) > s.head.wakeUps.Load() || s.head.highest.Load() > last {
		s.Wake()
	} else {
		s.notifySoon()
	}
	if s.ranges.low(last) {
		s.ensureRangesSoon()
	}
	return true
}

// markTail returns the end of the consumers' buffer if the events of plans can be passed on after their commit. Otherwise
// it returns the zero Mark.
func (s *Store) markTail(plans ...*plan) (m logtail.Mark) {
	events := 0
	for _, p := range plans {
		if events += p.events; events > maxPassedOn || p.positions() != p.events || p.changesLifecycle() {
			return m
		}
	}
	m, _ = s.tail.Mark("")
	return m
}

// announceCommit wakes the readers after the commit of plans, and starts any maintenance that is due. The events are
// passed on if they directly follow m.
func (s *Store) announceCommit(m logtail.Mark, plans ...*plan) {
	var last, count int64
	for _, p := range plans {
		last = max(last, p.last)
		count += int64(p.events)
	}
	follows := m != logtail.Mark{} && last == m.Through+count
	if count > 0 && !(follows && s.passOnEvents(m, plans)) {
		s.announceAppend(last, plans...)
	}
	if slices.ContainsFunc(plans, func(p *plan) bool { return p.once != nil }) {
		s.rotateSoon()
	}
}

// passOnEvents is [Store.passOn] for committed appends.
func (s *Store) passOnEvents(m logtail.Mark, plans []*plan) bool {
	if s.tail.FollowsAny(s.cfg.Routes) {
		return false
	}
	var events []eventstore.RecordedEvent
	for _, p := range plans {
		events = append(events, p.storedEvents()...)
	}
	return s.passOn(m, events, nil)
}
