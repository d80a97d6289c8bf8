package delivery

import (
	"cmp"
	"iter"
	"slices"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
)

// chainState records how far a relay has published a chain. A chain is the sequence of messages of one topic and
// partition, in which each message names the position of its predecessor.
type chainState struct {
	topic     string
	partition int
	tail      eventstore.Position // the position of the last published message
	announced eventstore.Position // the position of the last published message, including head messages
	dirty     bool                // tail has changed since the last commit
	needsHead bool                // no head message has been accepted since the last message
}

// chains holds the chain state of every topic in the partitions of one segment. It is valid only while no other relay
// publishes the segment, so each lease term loads it again.
type chains struct {
	first, last int      // the segment's range of partitions
	headTopics  []string // the topics on which head messages are published
	byTopic     map[string]map[int]*chainState
	dirty       []*chainState
}

func newChains(first, last int) *chains {
	return &chains{first: first, last: last, byTopic: map[string]map[int]*chainState{}}
}

// setHeadTopics sets the topics on which head messages are published, and reports whether any of them is new.
func (c *chains) setHeadTopics(topics []string) (added bool) {
	for _, topic := range topics {
		added = added || !slices.Contains(c.headTopics, topic)
		c.addTopic(topic)
	}
	c.headTopics = topics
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
	if s == nil { // a manually inserted row has an invalid partition; it is published, but gets no head messages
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

// behind yields the partitions of a topic in which nothing has been published at or after the position through.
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

const (
	// topicQuiet is how long a topic must be idle before the relay publishes a head message after the last message of
	// each partition.
	topicQuiet = time.Second
	// busyRoundEvery and slowRoundEvery are the default intervals between two rounds of head messages to all
	// partitions. The shorter one applies if the log has advanced by at least as many positions as there are
	// partitions, so that a round sends no more than one head message per new position.
	busyRoundEvery, slowRoundEvery = time.Minute, 5 * time.Minute
)

// headSchedule decides when a segment publishes head messages. Consumers without access to the store need them to
// detect that the last message of a partition was lost. When a topic becomes idle, each partition with new messages
// gets a head message. In addition, an infrequent round sends one to every partition, in case the topic is never idle
// or a head message was lost.
type headSchedule struct {
	chains     *chains
	every      time.Duration // Config.HeadEvery; 0 for the default
	partitions int           // the number of partitions in the store

	lastRound    time.Time
	roundThrough eventstore.Position
	lastActivity map[string]time.Time // by topic: when it last had a message, or the broker rejected a head message
}

func newHeadSchedule(now time.Time, c *chains, cfg Config, partitions int, through eventstore.Position) *headSchedule {
	h := &headSchedule{chains: c, every: cfg.HeadEvery, partitions: partitions}
	if cfg.HeadEvery == 0 && len(cfg.HeadTopics) == 0 { // otherwise the first round is due at once, because a new inbox needs a head message to start
		h.lastRound, h.roundThrough = now, through
	}
	return h
}

func (h *headSchedule) setTopics(now time.Time, topics []string) {
	if h.chains.setHeadTopics(topics) && h.every > 0 {
		h.roundThrough = eventstore.Position{}
	}
	active := make(map[string]time.Time, len(topics))
	for _, topic := range topics {
		at, known := h.lastActivity[topic]
		if !known {
			at = now
		}
		active[topic] = at
	}
	h.lastActivity = active
}

// observe records that the topics of messages are not quiet.
func (h *headSchedule) observe(now time.Time, messages []eventstore.OutboxMessage) {
	for i := range messages {
		h.touch(now, messages[i].Topic)
	}
}

func (h *headSchedule) touch(now time.Time, topic string) {
	if _, followed := h.lastActivity[topic]; followed {
		h.lastActivity[topic] = now
	}
}

// rescheduleRejected schedules a new head message after the broker has rejected one.
func (h *headSchedule) rescheduleRejected(now time.Time, topic string, partition int) {
	s := h.chains.at(topic, partition)
	s.announced, s.needsHead = s.tail, true
	h.touch(now, topic)
}

// queue calls add for each head message that is due, and returns their number. The caller must already have queued all
// messages up to the position through.
func (h *headSchedule) queue(now time.Time, through eventstore.Position, add func(job)) (n int) {
	due := func(at time.Time) bool { return !at.IsZero() && !now.Before(at) }
	round := due(h.roundAt(through))
	if round {
		h.lastRound, h.roundThrough = now, through
	}
	for _, topic := range h.chains.headTopics {
		if !round && !due(h.quietAt(topic, through)) {
			continue
		}
		for s := range h.chains.behind(topic, through) {
			if round || s.needsHead {
				add(job{topic: topic, partition: s.partition, position: through, previous: s.tail})
				s.announced, s.needsHead = through, false
				n++
			}
		}
	}
	return n
}

// dueAt returns when the next head messages are due, or zero if none will be until the log advances.
func (h *headSchedule) dueAt(through eventstore.Position) time.Time {
	first := h.roundAt(through)
	for _, topic := range h.chains.headTopics {
		first = backoff.Earliest(first, h.quietAt(topic, through))
	}
	return first
}

// roundAt returns when the next round of head messages to all partitions is due, or zero if none is needed.
func (h *headSchedule) roundAt(through eventstore.Position) time.Time {
	switch advanced := through.Ordinal() - h.roundThrough.Ordinal(); {
	case advanced <= 0 || len(h.chains.headTopics) == 0:
		return time.Time{}
	case h.every > 0:
		return h.lastRound.Add(h.every)
	case advanced >= int64(h.partitions):
		return h.lastRound.Add(busyRoundEvery)
	}
	return h.lastRound.Add(slowRoundEvery)
}

// quietAt returns when a topic will have been idle long enough for its head messages, or zero if no partition needs
// one.
func (h *headSchedule) quietAt(topic string, through eventstore.Position) time.Time {
	for s := range h.chains.behind(topic, through) {
		if s.needsHead {
			return h.lastActivity[topic].Add(max(topicQuiet, h.every))
		}
	}
	return time.Time{}
}
