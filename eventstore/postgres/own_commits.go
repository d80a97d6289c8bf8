package postgres

import (
	"bytes"
	"cmp"
	"maps"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/worker/logtail"
)

// maxPassedOn is the most events or messages that a commit passes to the consumers of its process. A larger commit shares
// the cost of a read among enough of them.
const maxPassedOn = 8

// passOn gives the consumers of this process the rows of a commit that directly follow a mark, and wakes all readers.
// The consumers then need no query. It reports false if it did neither.
func (s *Store) passOn(m logtail.Mark, events []eventstore.RecordedEvent, messages []logtail.Row) bool {
	if !s.tail.Extend(m, events, messages) {
		return false
	}
	last := m.Through + int64(len(events)+len(messages))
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

// markTail notes the end of the consumers' buffer if p creates a stream. The events of an existing stream take their
// partition key from its row, so only a query knows all their fields.
func (s *Store) markTail(p *plan) {
	if expected, single := p.single(); single && expected == 0 && p.events <= maxPassedOn && !p.changesLifecycle() {
		p.mark, p.marked = s.tail.Mark("")
	}
}

// passOnEvents is [Store.passOn] for a committed append.
func (s *Store) passOnEvents(p *plan) bool {
	if !p.marked || p.last != p.mark.Through+int64(p.events) || p.positions() != p.events || s.tail.FollowsAny(s.cfg.Routes) {
		return false
	}
	state := p.states[0]
	events := make([]eventstore.RecordedEvent, p.events)
	for i, e := range p.writes[0].Events {
		e.Replaces = "" // it is not stored, and neither are the tags
		e.Tags = nil
		e.Data = bytes.Clone(pgsql.NotNull(e.Data))
		e.Metadata.Headers = maps.Clone(e.Metadata.Headers)
		if len(e.Metadata.Headers) == 0 {
			e.Metadata.Headers = nil
		}
		personal.Expect(e.Data)
		events[i] = eventstore.RecordedEvent{
			EventData: e, Stream: state.stream, Version: eventstore.Version(i + 1), Position: eventstore.PositionAt(p.mark.Through + int64(i) + 1),
			Partition: int(state.partition), PartitionKey: cmp.Or(state.partitionKey, state.stream.String()), RecordedAt: p.recorded,
		}
	}
	return s.passOn(p.mark, events, nil)
}
