package delivery

import (
	"cmp"
	"slices"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pagesize"
)

type verdict int

const (
	// drop means that the message is a duplicate: its position has already been applied.
	drop verdict = iota
	// apply means that no message is missing before this one.
	apply
	// gap means that messages are missing in (applied, previous]. The consumer reads them from the outbox, applies
	// them, and checks the message again.
	gap
)

// checkChain decides what a consumer does with a message, given the last position that it applied in the message's
// topic and partition.
//
// The messages of one topic and partition form a chain: each carries its own position and that of its predecessor. Both
// come from the log, so a republished message carries the same pair. The pair reveals lost, duplicated and reordered
// messages.
//
// A head message is checked in the same way, but has no effect and is never a predecessor.
func checkChain(applied, previous, position eventstore.Position) verdict {
	switch {
	case !position.After(applied):
		return drop
	case previous.After(applied):
		return gap
	default:
		return apply
	}
}

// reorderWait is how long a message waits for its predecessor before the feed reads the predecessor from the outbox.
const reorderWait = 20 * time.Millisecond

// reorderBuffer holds messages that arrived before their predecessors, sorted by partition and position. The zero value
// is empty.
type reorderBuffer struct {
	items []earlyItem
}

type earlyItem struct {
	item
	since time.Time
}

func compareEarly(a, b earlyItem) int {
	return cmp.Or(cmp.Compare(a.Partition, b.Partition), a.Position.Compare(b.Position))
}

// add inserts a message, unless the buffer already has it.
func (h *reorderBuffer) add(it item, now time.Time) {
	entry := earlyItem{it, now}
	at, found := slices.BinarySearchFunc(h.items, entry, compareEarly)
	if !found {
		h.items = slices.Insert(h.items, at, entry)
	}
}

// popReady removes and returns the first message of a partition, unless a gap separates it from the position read.
func (h *reorderBuffer) popReady(partition int, read eventstore.Position) (item, bool) {
	at, _ := slices.BinarySearchFunc(h.items, partition, func(it earlyItem, p int) int { return it.Partition - p })
	if at == len(h.items) || h.items[at].Partition != partition {
		return item{}, false
	}
	if it := &h.items[at]; it.prerequisite().After(read) && it.Position.After(read) {
		return item{}, false
	}
	first := h.items[at].item
	h.items = slices.Delete(h.items, at, at+1)
	return first, true
}

// dropRead removes the messages at or below the read position of their partition.
func (h *reorderBuffer) dropRead(read []eventstore.Position) {
	h.items = slices.DeleteFunc(h.items, func(it earlyItem) bool { return !it.Position.After(read[it.Partition]) })
}

// deadline returns when the wait of the oldest message ends, or zero if the buffer is empty.
func (h *reorderBuffer) deadline() time.Time {
	if len(h.items) == 0 {
		return time.Time{}
	}
	return h.oldest().since.Add(reorderWait)
}

// due reports whether the deadline has passed, or the messages fill a batch by count or by bytes.
func (h *reorderBuffer) due(now time.Time, limit int) bool {
	size := 0
	for i := range h.items {
		size += pagesize.Of(&h.items[i].RecordedEvent)
	}
	return len(h.items) > 0 && (len(h.items) >= limit || size >= pagesize.Bytes || !now.Before(h.deadline()))
}

func (h *reorderBuffer) oldest() earlyItem {
	return slices.MinFunc(h.items, func(a, b earlyItem) int { return a.since.Compare(b.since) })
}

// oldestGap returns the missing range of the partition whose message has waited longest. If skip markers follow that
// range without another gap, the range includes them, so that one query reads all the skipped messages.
func (h *reorderBuffer) oldestGap() *gapRange {
	oldest := h.oldest()
	at := slices.IndexFunc(h.items, func(it earlyItem) bool { return it.Partition == oldest.Partition })
	m := &gapRange{partition: oldest.Partition, upTo: h.items[at].prerequisite()}
	reached := m.upTo
	for _, it := range h.items[at:] {
		if it.Partition != m.partition || it.Previous.After(reached) {
			break
		}
		if reached = it.Position; it.prerequisite() == it.Position {
			m.upTo = reached
		}
	}
	return m
}
