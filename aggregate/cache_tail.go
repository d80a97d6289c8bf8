package aggregate

import (
	"bytes"
	"iter"
	"slices"
	"unsafe"

	"github.com/daybook-go/daybook/eventstore"
)

// Copying a large state costs more than folding a few events again. Its copy is therefore an earlier copy and a tail,
// which holds the events since.
const (
	minTailStateBytes = 32 << 10
	maxTailEvents     = 4
	maxTailBytes      = minTailStateBytes / 2
)

// tail is the events that follow a copied state, in stored form, so that two folds share no memory. It is immutable.
type tail struct {
	events []eventstore.RecordedEvent
	bytes  int
	fold   func(stateBox, []eventstore.RecordedEvent) (stateBox, error)
}

// recordTail passes events through. Afterwards, extended returns a copy of the state after them, or nil if that state
// must be copied anew. Events with personal fields never form a tail, because decoding them needs their keys.
func (r *repository) recordTail(
	from *resumePoint, events iter.Seq2[eventstore.RecordedEvent, error],
) (_ iter.Seq2[eventstore.RecordedEvent, error], extended func() *stateCopy) {
	if from.state.copier.plain || r.erasures.applies() || from.state.size() < minTailStateBytes {
		return events, func() *stateCopy { return nil }
	}
	copied, next := from.state, tail{fold: r.foldTail}
	if copied.tail != nil {
		next.events, next.bytes = slices.Clip(copied.tail.events), copied.tail.bytes
	}
	fits := true
	recording := func(yield func(eventstore.RecordedEvent, error) bool) {
		for e, err := range events {
			if fits && e.Version > from.version {
				next.bytes += int(unsafe.Sizeof(e)) + len(e.Data)
				if fits = len(next.events) < maxTailEvents && next.bytes <= maxTailBytes; fits {
					stored := eventstore.RecordedEvent{EventData: e.EventData, Version: e.Version}
					stored.Data, stored.Metadata = bytes.Clone(e.Data), eventstore.Metadata{}
					next.events = append(next.events, stored)
				}
			}
			if !yield(e, err) {
				return
			}
		}
	}
	return recording, func() *stateCopy {
		if !fits {
			return nil
		}
		if len(next.events) > 0 {
			copied.tail = &next
		}
		return &copied
	}
}

// pendingAsTail returns a copy of the state after the member's events, or nil if that state must be copied anew.
func (m *member) pendingAsTail() *stateCopy {
	if !m.isLarge() {
		return nil
	}
	events, extended := m.repository.recordTail(&m.resumePoint, func(yield func(eventstore.RecordedEvent, error) bool) {
		for i, e := range m.pending {
			if !yield(eventstore.RecordedEvent{EventData: e, Version: m.base.version + eventstore.Version(i) + 1}, nil) {
				return
			}
		}
	})
	for range events {
	}
	return extended()
}

func (r *repository) foldTail(state stateBox, events []eventstore.RecordedEvent) (stateBox, error) {
	l := loaded{state: state, stateInfo: stateInfo{version: events[0].Version - 1}}
	for _, e := range events {
		if err := r.foldOne(&l, eventstore.StreamID{}, e, nil); err != nil {
			return state, err
		}
	}
	return l.state, nil
}
