package outbox

import (
	"log/slog"
	"time"
)

// Start selects where a new consumer starts reading a topic.
type Start int

const (
	// AtBeginning starts at the first message of the topic. If cleanup has already removed messages, a
	// consumer that cannot read the log instead stops with a [*LostError].
	AtBeginning Start = iota
	// AtHead starts with the messages committed after the consumer first runs. Earlier messages are never applied.
	AtHead
)

// SubscriptionConfig configures App.Subscribe. Topic is required.
type SubscriptionConfig struct {
	// Topic is the topic to consume.
	Topic string
	// Group names the subscription's consumers for operators and for cleanup. The outbox retains a message until every
	// consumer in every group of its topic has processed it. Default "app".
	Group string
	// StartAt selects where a new consumer starts. Default [AtBeginning].
	StartAt Start
	// Buffer is the maximum number of messages held in memory for the consumers of this process. Default 1,000.
	Buffer int
	// Silence is how long a partition may make no progress before the subscription checks the store for missed
	// messages. A broker outage adds this much latency, but loses nothing. Default 1 s.
	Silence time.Duration
	// Logger receives a line for each change of state, never one per message. Default: the App's Logger.
	Logger *slog.Logger
}

// Stats holds the counters of a subscription since its creation, summed over its consumers.
type Stats struct {
	// Received counts the messages from the broker, including head messages.
	Received int64
	// Repeated counts the messages that were dropped as duplicates.
	Repeated int64
	// Filled counts the missing messages that were read from the outbox.
	Filled int64
	// Overruns counts how often the buffer evicted messages that a slow consumer had not read.
	Overruns int64
	// Refused counts the messages that were skipped because they were invalid or belonged to another topic or epoch.
	Refused int64
	// Silences counts how often a consumer made no progress for [SubscriptionConfig.Silence] although the log was
	// ahead.
	Silences int64
}
