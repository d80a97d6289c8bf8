package pgstore

import (
	"slices"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/worker/logtail"
)

// maxPassedOn is the most events or messages that a commit passes to the consumers of its process. A larger commit shares
// the cost of a read among enough of them.
const maxPassedOn = 8

// passOn gives the rows of a commit to the consumers and the relay of this process, and wakes all readers. It reports
// false if it did neither.
func (s *Store) passOn(m logtail.Mark, c logtail.Commit, h logtail.Hint) bool {
	if !s.tail.PassOn(m, c, h) {
		return false
	}
	// Readers must query if the commit follows a gap, or may have held back later ones. recordHead writes wakeUps after
	// highest.
	if s.headIsStale() || s.head.safe.Load() < c.Last || s.head.highest.Load() > c.Last {
		s.wake.Broadcast()
	}
	s.notifySoon(h)
	if s.ranges.low(c.Last) {
		s.ensureRangesSoon()
	}
	return true
}

// raiseHead moves the safe head over a transaction that has filled the positions in (after, last]. The log must be final
// up to after.
func (s *Store) raiseHead(after, last int64) {
	if s.breaks.has(after) && !s.breaks.has(last) {
		s.breaks.record(last, true)
	}
	if last > s.head.safe.Load() {
		raise(&s.head.highest, last)
		raise(&s.head.safe, last)
		s.head.risen.Broadcast()
	}
}

// markTail returns the zero Mark unless the events of plans can be passed on after their commit.
func (s *Store) markTail(plans ...*plan) (m logtail.Mark) {
	events := 0
	for _, p := range plans {
		if events += p.events; events > maxPassedOn || p.positions() != p.events || p.changesLifecycle() {
			return m
		}
	}
	m, _ = s.tail.Mark()
	return m
}

// announceCommit wakes the readers after the commit of plans, and starts any maintenance that is due. The events are
// passed on if m is set and their positions are consecutive.
func (s *Store) announceCommit(m logtail.Mark, plans ...*plan) {
	if h := s.hintOf(plans); h.Count > 0 {
		whole := m != logtail.Mark{} && allAfter(plans, h.Last-h.Count)
		if !whole || !s.passOn(m, commitOf(plans, h), h) {
			s.announceAppend(h)
		}
	}
	if slices.ContainsFunc(plans, func(p *plan) bool { return p.once != nil }) {
		s.rotateSoon()
	}
}

// announceAppend wakes readers after a commit, and adds table partitions if the last position written is near their end.
func (s *Store) announceAppend(h logtail.Hint) {
	s.wakeReaders(h)
	s.notifySoon(h)
	if s.ranges.low(h.Last) {
		s.ensureRangesSoon()
	}
}

// hintOf describes committed appends.
func (s *Store) hintOf(plans []*plan) (h logtail.Hint) {
	for _, p := range plans {
		h.Last = max(h.Last, p.last)
		h.Count += int64(p.events)
		// Inline handlers may add messages to any topic, and the positions of mapped messages are not returned.
		h.Unknown = h.Unknown || p.inline.Handlers || p.positions() != p.events
		var partitions logtail.Partitions
		for _, o := range p.states {
			partitions |= s.partitionSet(int(o.partition))
		}
		for _, topic := range p.rows.Topics() {
			h.AddMessage(topic, partitions)
		}
		for _, w := range p.writes {
			for i := range w.Events {
				h.AddEvent(w.Stream.Category, &w.Events[i])
			}
		}
	}
	return h
}

func (s *Store) partitionSet(partition int) logtail.Partitions {
	return logtail.PartitionRange(partition, partition, s.partitions)
}

// allAfter reports whether all events of plans are known to follow a position.
func allAfter(plans []*plan, position int64) bool {
	for _, p := range plans {
		for _, o := range p.states {
			if len(o.positions) != o.events || o.events > 0 && slices.Min(o.positions) <= position {
				return false
			}
		}
	}
	return true
}

// commitOf returns the rows of appends with consecutive positions, as a read would.
func commitOf(plans []*plan, h logtail.Hint) logtail.Commit {
	c := logtail.Commit{After: h.Last - h.Count, Last: h.Last}
	for _, p := range plans {
		for i, e := range p.storedEvents() {
			c.Events = append(c.Events, e)
			for _, topic := range p.rows.TopicsOf(i) {
				c.Messages = append(c.Messages, eventstore.OutboxMessage{RecordedEvent: e, Topic: topic})
			}
		}
	}
	sortCommit(c)
	return c
}
