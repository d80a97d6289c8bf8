package outbox

import (
	"cmp"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/worker/lease"
	"github.com/daybook-go/daybook/internal/worker/service"
)

const (
	defaultLanes      = 8
	maxLanes          = 1024
	defaultBatchSize  = 500
	defaultRetention  = 7 * 24 * time.Hour
	defaultCleanEvery = time.Minute
	defaultMaxParked  = 10_000

	// idleCommitFactor multiplies the commit interval of a segment that has published nothing since its last commit.
	// Such a segment can commit less often, because a crash would not make it publish any message twice. So does a
	// busy segment, until it has published a page's worth of messages.
	idleCommitFactor = 5

	// defaultCommitEvery is the interval between checkpoints while the relay is caught up and somebody waits for them.
	defaultCommitEvery = 10 * time.Millisecond

	// defaultSlowCall is how long a call of Publish may take before Health reports it.
	defaultSlowCall = 5 * time.Second
)

// Config configures a [Relay]. The zero value is valid.
type Config struct {
	// Lease is how long an unresponsive relay keeps its segments before another relay takes over. Default 10 s.
	Lease time.Duration
	// BatchSize is the number of messages in a page. Each of the four segments commits its checkpoint after a full
	// page, so a crash republishes about that many messages per segment. A segment keeps two pages in memory. Default
	// 500.
	BatchSize int
	// Lanes is the maximum number of concurrent calls of Publish in this process. A partition has one call at a time.
	// A call has one message, or a batch with the [Broker] of package kafka or sqlqueue. By default there are 8, and up to
	// 64 while messages wait, and the calls get no slower and fail no more. With package jetstream the default is 64 at
	// once, and falls towards 8 for payloads of 16 KiB or more.
	Lanes int
	// HeadTopics lists additional topics that get head messages ([KindHead]). List the topics that inboxes consume.
	// Topics with a [Subscription] of this store always get them, even if they are no longer written.
	HeadTopics []string
	// LocalTopics are never sent to the broker: their consumers read the outbox, as [Direct] does. An entry may contain one
	// "*", which matches any text. Give every relay of a store the same list.
	LocalTopics []string
	// HeadEvery is the shortest time between two rounds of head messages. A round sends one head message to every
	// partition of every topic that has a subscription or is in HeadTopics, so a short interval is expensive.
	// Subscriptions do not depend on rounds.
	//
	// By default rounds are one to five minutes apart while the log advances. In addition, a partition gets one head
	// message after its last message when its topic has been quiet for a second, so that an inbox detects the loss of
	// that message.
	HeadEvery time.Duration
	// Retention is how long a subscriber may stay behind. After that it is logged as lost, and the outbox stops
	// retaining messages for it unless it catches up. Default 7 days.
	//
	// A message of a topic without subscribers is removed after an hour, or after Retention if that is shorter.
	Retention time.Duration
	// CleanEvery is the interval at which the relay removes messages that it has published and that every subscriber
	// has processed. Default 1 min.
	//
	// In a store where no relay has ever run, cleanup removes only asynchronous commands that have been executed.
	CleanEvery time.Duration
	// Logger receives a line for each change of state, lost subscriber, and parked or released partition key, but never
	// one per message. Lines about keys are limited to ten of a kind per second, followed by a count of the suppressed
	// lines. Default: no logging.
	Logger *slog.Logger
	// Observer is notified of each attempt to publish a page. Default: none.
	Observer eventstore.Observer

	// Classify decides how the relay handles an error of Publish:
	//
	//   - [eventstore.Environment]: the broker is unavailable. The relay waits, and retries only this message.
	//   - [eventstore.Transient]: the message's topic and partition key are blocked, and the message is retried with
	//     backoff.
	//   - [eventstore.Permanent]: the key is parked at once, until an operator acts.
	//
	// The default is the publisher's Classify method, which every [Broker] has. Without either, the relay probes the
	// broker with a head message or skip marker. The error is transient if the broker accepts the probe but rejects the
	// message again, or if it accepts messages only on other topics. Otherwise the broker counts as unavailable. A
	// flapping broker can therefore block a key until the next retry.
	Classify eventstore.Classifier
	// Attempts is the number of attempts to publish a message before its partition key is parked. Default 5.
	Attempts int
	// RetryBase and RetryCap are the initial and maximum backoff between attempts to publish a rejected message. The
	// backoff is randomized and doubles each time. Defaults 1 s and 60 s.
	RetryBase, RetryCap time.Duration
	// MaxParked is the maximum number of blocked partition keys in each of the four segments. At the limit the relay
	// treats further rejections as an outage and waits, because the broker's configuration is the likely cause. Default
	// 10,000.
	MaxParked int
	// Clock returns the time by which retries are scheduled. Default [time.Now].
	Clock func() time.Time

	probe         func(point string)
	slowCallLimit time.Duration // how long Publish may take before Health reports it
	commitEvery   time.Duration // minimum interval between checkpoints while the relay is caught up
	tick          time.Duration // interval between reads while the relay is caught up and busy
}

// The points at which the relay calls Config.probe, in addition to those of the lease worker.
const (
	probePublished = "published" // the broker has the page, but the checkpoint has not moved
	probeCommitted = "committed" // the checkpoint has moved
)

func (c Config) leaseConfig() lease.Config {
	return lease.Config{
		Lease: c.Lease, BatchSize: c.BatchSize, Logger: c.Logger, Observer: c.Observer, Probe: c.probe,
		Attempts: c.Attempts, RetryBase: c.RetryBase, RetryCap: c.RetryCap, MaxParked: c.MaxParked, Clock: c.Clock,
	}
}

func (c Config) validate(f *service.ConfigErrors) {
	err := c.leaseConfig().Validate()
	f.Require(err == nil, "%w", err)
	service.InRange(f, "Config.Lanes", c.Lanes, 1, maxLanes, defaultLanes)
	for _, topic := range c.HeadTopics {
		err := eventstore.ValidateRoutes([]eventstore.Route{{Topic: topic}})
		f.Require(err == nil, "Config.HeadTopics: %w", err)
	}
	for _, pattern := range c.LocalTopics {
		f.Require(pattern != "" && strings.Count(pattern, "*") <= 1, "Config.LocalTopics: %q: use a topic name with at most one *", pattern)
	}
	service.NonNegative(f, "Config.HeadEvery", c.HeadEvery, busyRoundEvery)
	service.NonNegative(f, "Config.Retention", c.Retention, defaultRetention)
	service.NonNegative(f, "Config.CleanEvery", c.CleanEvery, defaultCleanEvery)
}

func (c Config) withDefaults() Config {
	c.HeadTopics = slices.Clone(c.HeadTopics)
	c.LocalTopics = slices.Clone(c.LocalTopics)
	c.BatchSize = cmp.Or(c.BatchSize, defaultBatchSize)
	c.Lanes = cmp.Or(c.Lanes, defaultLanes)
	c.MaxParked = cmp.Or(c.MaxParked, defaultMaxParked)
	c.Retention = cmp.Or(c.Retention, defaultRetention)
	c.CleanEvery = cmp.Or(c.CleanEvery, defaultCleanEvery)
	c.commitEvery = cmp.Or(c.commitEvery, defaultCommitEvery)
	c.tick = cmp.Or(c.tick, defaultTick)
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	c.slowCallLimit = cmp.Or(c.slowCallLimit, defaultSlowCall)
	if c.Observer == nil {
		c.Observer = eventstore.NopObserver{}
	}
	if c.probe == nil {
		c.probe = func(string) {}
	}
	return c
}

func (c *Config) isLocal(topic string) bool {
	return slices.ContainsFunc(c.LocalTopics, func(pattern string) bool {
		prefix, suffix, wildcard := strings.Cut(pattern, "*")
		rest, ok := strings.CutPrefix(topic, prefix)
		return topic == pattern || wildcard && ok && strings.HasSuffix(rest, suffix)
	})
}
