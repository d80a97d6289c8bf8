package outbox

import (
	"slices"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/pg/pagesize"
)

// holdFor is how long a message is held for its predecessor before that is read from the outbox.
const holdFor = 20 * time.Millisecond

// held are messages that came before their predecessors, by partition and position. The zero value is empty.
type held struct {
	items []heldItem
}

type heldItem struct {
	item
	since time.Time
}

func compareHeld(a, b heldItem) int {
	if a.Partition != b.Partition {
		return a.Partition - b.Partition
	}
	return a.Position.Compare(b.Position)
}

// add keeps a message. Of two that are the same, one is enough.
func (h *held) add(it item, now time.Time) {
	entry := heldItem{it, now}
	at, found := slices.BinarySearchFunc(h.items, entry, compareHeld)
	if !found {
		h.items = slices.Insert(h.items, at, entry)
	}
}

// after returns the first message of a partition if nothing lies any more between it and what was read, and forgets it.
func (h *held) after(partition int, read eventstore.Position) (item, bool) {
	at, _ := slices.BinarySearchFunc(h.items, partition, func(it heldItem, p int) int { return it.Partition - p })
	if at == len(h.items) || h.items[at].Partition != partition {
		return item{}, false
	}
	if it := &h.items[at]; it.needs().After(read) && it.Position.After(read) {
		return item{}, false
	}
	first := h.items[at].item
	h.items = slices.Delete(h.items, at, at+1)
	return first, true
}

// drop forgets what lies at or below what was read.
func (h *held) drop(read []eventstore.Position) {
	h.items = slices.DeleteFunc(h.items, func(it heldItem) bool { return !it.Position.After(read[it.Partition]) })
}

// until is when the longest held has been held long enough; zero when nothing is held.
func (h *held) until() time.Time {
	if len(h.items) == 0 {
		return time.Time{}
	}
	return h.oldest().since.Add(holdFor)
}

// due reports whether something has been held for long enough, or the messages fill a batch by count or by bytes.
func (h *held) due(now time.Time, limit int) bool {
	size := 0
	for i := range h.items {
		size += pagesize.Of(&h.items[i].RecordedEvent)
	}
	return len(h.items) > 0 && (len(h.items) >= limit || size >= pagesize.Bytes || !now.Before(h.until()))
}

func (h *held) oldest() heldItem {
	return slices.MinFunc(h.items, func(a, b heldItem) int { return a.since.Compare(b.since) })
}

// hole is what the longest held message waits for: everything up to the predecessor of the first of its partition. When that
// is a skip marker, what it stands for is missing, and that of the markers that follow in the same chain with it: each by
// itself would be a query.
func (h *held) hole() *missing {
	oldest := h.oldest()
	at := slices.IndexFunc(h.items, func(it heldItem) bool { return it.Partition == oldest.Partition })
	m := &missing{partition: oldest.Partition, upTo: h.items[at].needs()}
	reached := m.upTo
	for _, it := range h.items[at:] {
		if it.Partition != m.partition || it.Previous.After(reached) {
			break
		}
		if reached = it.Position; it.needs() == it.Position {
			m.upTo = reached
		}
	}
	return m
}
