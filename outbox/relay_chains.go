package outbox

import (
	"cmp"
	"iter"
	"slices"

	"github.com/daybook-go/daybook/eventstore"
)

// chainState records how far a relay has published one topic and partition.
type chainState struct {
	topic     string
	partition int
	tail      eventstore.Position // the last message
	announced eventstore.Position // the last message or head
	dirty     bool                // tail has changed since the last commit
	needsHead bool                // no head has followed the tail, or the broker rejected the last head
}

// chains holds the chain state of every topic in the partitions of one segment. It is valid only while no other relay
// publishes the segment, so each lease term loads it again.
type chains struct {
	first, last int      // partitions
	followed    []string // topics that get heads
	byTopic     map[string]map[int]*chainState
	dirty       []*chainState
}

func newChains(first, last int) *chains {
	return &chains{first: first, last: last, byTopic: map[string]map[int]*chainState{}}
}

// follow sets the topics that get heads, and reports whether any of them is new.
func (c *chains) follow(topics []string) (added bool) {
	for _, topic := range topics {
		added = added || !slices.Contains(c.followed, topic)
		c.addTopic(topic)
	}
	c.followed = topics
	return added
}

func (c *chains) addTopic(topic string) {
	if c.byTopic[topic] != nil {
		return
	}
	partitions := make(map[int]*chainState, c.last-c.first+1)
	for p := c.first; p <= c.last; p++ {
		partitions[p] = &chainState{topic: topic, partition: p}
	}
	c.byTopic[topic] = partitions
}

func (c *chains) at(topic string, partition int) *chainState {
	c.addTopic(topic)
	partitions := c.byTopic[topic]
	s := partitions[partition]
	if s == nil { // a manually inserted row with an invalid partition: chained, but without heads
		s = &chainState{topic: topic, partition: partition}
		partitions[partition] = s
	}
	return s
}

func (c *chains) restore(topic string, partition int, tail eventstore.Position) {
	s := c.at(topic, partition)
	s.tail, s.announced, s.needsHead = tail, tail, true
}

// link appends m to its chain and returns the position of its predecessor.
func (c *chains) link(m *eventstore.OutboxMessage) (previous eventstore.Position) {
	s := c.at(m.Topic, m.Partition)
	previous = s.tail
	s.tail, s.announced, s.needsHead = m.Position, m.Position, true
	if !s.dirty {
		s.dirty = true
		c.dirty = append(c.dirty, s)
	}
	return previous
}

// behind yields the partitions of a followed topic whose last message or head is before through.
func (c *chains) behind(topic string, through eventstore.Position) iter.Seq[*chainState] {
	return func(yield func(*chainState) bool) {
		partitions := c.byTopic[topic]
		for p := c.first; p <= c.last; p++ {
			if s := partitions[p]; s.announced.Before(through) && !yield(s) {
				return
			}
		}
	}
}

// tailRows holds the changed rows of outbox_tails, in the order in which every relay locks them.
type tailRows struct {
	topics     []string
	partitions []int32
	positions  []int64
}

func (c *chains) dirtyTails() tailRows {
	slices.SortFunc(c.dirty, func(a, b *chainState) int {
		return cmp.Or(cmp.Compare(a.topic, b.topic), cmp.Compare(a.partition, b.partition))
	})
	var t tailRows
	for _, s := range c.dirty {
		t.topics = append(t.topics, s.topic)
		t.partitions = append(t.partitions, int32(s.partition))
		t.positions = append(t.positions, s.tail.Ordinal())
	}
	return t
}

func (c *chains) markCommitted() {
	for _, s := range c.dirty {
		s.dirty = false
	}
	clear(c.dirty)
	c.dirty = c.dirty[:0]
}
