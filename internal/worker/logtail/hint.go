package logtail

import (
	"slices"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
)

// maxKinds is the most kinds that a [Hint] names.
const maxKinds = 32

// Hint describes one or more commits. It decides only which followers wake, never what they read. Notifications carry it
// as JSON, also between releases.
type Hint struct {
	// Unknown reports that the other fields do not describe all of the commits.
	Unknown bool `json:"unknown,omitempty"`
	// Last is their highest position, and Count the number of their positions.
	Last  int64  `json:"last,omitempty"`
	Count int64  `json:"count,omitempty"`
	Kinds []Kind `json:"kinds,omitempty"`
	// Messages holds the partitions of their outbox messages.
	Messages Partitions `json:"messages,omitempty"`
}

// Kind is what a follower can select: the events of a category and type, or the messages of a topic.
type Kind struct {
	Category string `json:"category,omitempty"`
	Type     string `json:"type,omitempty"`
	Topic    string `json:"topic,omitempty"`
}

// AddEvent names the type of an event, and the types that it replaces.
func (h *Hint) AddEvent(category string, e *eventstore.EventData) {
	h.add(Kind{Category: category, Type: e.Type})
	upcast.FindReplaced(e.Type, e.Metadata.Headers, func(earlier string) bool {
		h.add(Kind{Category: category, Type: earlier})
		return false
	})
}

// AddMessage names the topic and the partition of a message.
func (h *Hint) AddMessage(topic string, partition Partitions) {
	h.add(Kind{Topic: topic})
	h.Messages |= partition
}

// Merge adds the commits of other.
func (h *Hint) Merge(other Hint) {
	h.Unknown = h.Unknown || other.Unknown
	h.Last = max(h.Last, other.Last)
	h.Count += other.Count
	h.Messages |= other.Messages
	for _, kind := range other.Kinds {
		h.add(kind)
	}
}

func (h *Hint) add(kind Kind) {
	switch {
	case slices.Contains(h.Kinds, kind):
	case len(h.Kinds) == maxKinds:
		h.Unknown = true
	default:
		h.Kinds = append(h.Kinds, kind)
	}
}

// Partitions is a set of partitions. Each bit stands for one 64th of a store's range, so it may hold more than was added.
type Partitions uint64

const partitionBits = 64

// PartitionRange returns the set from first to last, in a store of n partitions.
func PartitionRange(first, last, n int) (set Partitions) {
	bit := func(partition int) int { return min(max(partition, 0), n-1) * partitionBits / n }
	for i := bit(first); i <= bit(last); i++ {
		set |= 1 << i
	}
	return set
}
