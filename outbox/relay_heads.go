package outbox

import (
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/backoff"
)

const (
	// topicQuiet is how long a topic must be idle before a head follows the last message of each partition.
	topicQuiet = time.Second
	// busyRoundEvery is the default interval between rounds once the log has advanced by one position per partition.
	// A round then costs at most one head per position. slowRoundEvery applies to a log that advances less.
	busyRoundEvery, slowRoundEvery = time.Minute, 5 * time.Minute
)

// headSchedule decides when a segment publishes head messages. Consumers without access to the store need them to
// detect that the last message of a partition was lost. One head follows that message when the topic becomes idle.
// Infrequent rounds over all partitions cover topics that are never idle, and heads that were lost.
type headSchedule struct {
	chains     *chains
	every      time.Duration // Config.HeadEvery; 0 for the default
	partitions int           // of the store

	lastRound    time.Time
	roundThrough eventstore.Position
	active       map[string]time.Time // by followed topic: the time of its last message or rejected head
}

func newHeadSchedule(now time.Time, c *chains, cfg Config, partitions int, through eventstore.Position) *headSchedule {
	h := &headSchedule{chains: c, every: cfg.HeadEvery, partitions: partitions}
	if cfg.HeadEvery == 0 && len(cfg.HeadTopics) == 0 { // otherwise the first round is due at once, for inboxes to start from
		h.lastRound, h.roundThrough = now, through
	}
	return h
}

func (h *headSchedule) follow(now time.Time, topics []string) {
	if h.chains.follow(topics) && h.every > 0 {
		h.roundThrough = eventstore.Position{}
	}
	active := make(map[string]time.Time, len(topics))
	for _, topic := range topics {
		at, known := h.active[topic]
		if !known {
			at = now
		}
		active[topic] = at
	}
	h.active = active
}

// observe records that the topics of messages are not quiet.
func (h *headSchedule) observe(now time.Time, messages []eventstore.OutboxMessage) {
	for i := range messages {
		h.touch(now, messages[i].Topic)
	}
}

func (h *headSchedule) touch(now time.Time, topic string) {
	if _, followed := h.active[topic]; followed {
		h.active[topic] = now
	}
}

// refused schedules a replacement for a head that the broker rejected.
func (h *headSchedule) refused(now time.Time, topic string, partition int) {
	s := h.chains.at(topic, partition)
	s.announced, s.needsHead = s.tail, true
	h.touch(now, topic)
}

// queue calls add for each head that is due, and returns their number. The caller must already have queued all messages
// up to through.
func (h *headSchedule) queue(now time.Time, through eventstore.Position, add func(job)) (n int) {
	due := func(at time.Time) bool { return !at.IsZero() && !now.Before(at) }
	round := due(h.roundAt(through))
	if round {
		h.lastRound, h.roundThrough = now, through
	}
	for _, topic := range h.chains.followed {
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

// dueAt returns when the next heads are due, or zero if none are until the log moves.
func (h *headSchedule) dueAt(through eventstore.Position) time.Time {
	first := h.roundAt(through)
	for _, topic := range h.chains.followed {
		first = backoff.Earliest(first, h.quietAt(topic, through))
	}
	return first
}

// roundAt returns when the next round is due, or zero.
func (h *headSchedule) roundAt(through eventstore.Position) time.Time {
	switch advanced := through.Ordinal() - h.roundThrough.Ordinal(); {
	case advanced <= 0 || len(h.chains.followed) == 0:
		return time.Time{}
	case h.every > 0:
		return h.lastRound.Add(h.every)
	case advanced >= int64(h.partitions):
		return h.lastRound.Add(busyRoundEvery)
	}
	return h.lastRound.Add(slowRoundEvery)
}

// quietAt returns when the heads that follow a topic's last messages are due, or zero if no partition needs one.
func (h *headSchedule) quietAt(topic string, through eventstore.Position) time.Time {
	for s := range h.chains.behind(topic, through) {
		if s.needsHead {
			return h.active[topic].Add(max(topicQuiet, h.every))
		}
	}
	return time.Time{}
}
