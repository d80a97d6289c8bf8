package delivery

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/worker/lease"
	"github.com/daybook-go/daybook/internal/worker/service"
	"github.com/daybook-go/daybook/outbox"
)

const (
	defaultLanes      = 8
	maxLanes          = 1024
	defaultRetention  = 7 * 24 * time.Hour
	defaultCleanEvery = time.Minute

	// idleCommitFactor multiplies the commit interval of a segment that has published nothing since its last commit.
	// Such a segment can commit less often, because a crash would not make it publish any message twice. So does a
	// busy segment, until it has published a page's worth of messages.
	idleCommitFactor = 5

	// defaultCommitEvery is the interval between checkpoints while the relay is caught up and somebody waits for them.
	defaultCommitEvery = 10 * time.Millisecond

	// defaultSlowCall is how long a call of Publish may take before Health reports it.
	defaultSlowCall = 5 * time.Second
)

// Config adds what App and tests set to the settings of applications.
type Config struct {
	outbox.Config
	// LocalTopics are never sent to the broker: their consumers read the outbox, as [Direct] does. An entry may contain one
	// "*", which matches any text. Give every relay of a store the same list.
	LocalTopics []string
	// CleanEvery is the interval at which the relay removes messages that it has published and that every subscriber
	// has processed. Default 1 min.
	//
	// In a store where no relay has ever run, cleanup removes only queued commands that have been executed.
	CleanEvery time.Duration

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
		err := protocol.ValidateRoutes([]eventstore.Route{{Topic: topic}})
		f.Require(err == nil, "Config.HeadTopics: %w", err)
	}
	service.NonNegative(f, "Config.HeadEvery", c.HeadEvery, busyRoundEvery)
	service.NonNegative(f, "Config.Retention", c.Retention, defaultRetention)
	service.NonNegative(f, "Config.CleanEvery", c.CleanEvery, defaultCleanEvery)
}

func (c Config) withDefaults() Config {
	c.HeadTopics = slices.Clone(c.HeadTopics)
	c.Retention = cmp.Or(c.Retention, defaultRetention)
	c.CleanEvery = cmp.Or(c.CleanEvery, defaultCleanEvery)
	c.commitEvery = cmp.Or(c.commitEvery, defaultCommitEvery)
	c.tick = cmp.Or(c.tick, defaultTick)
	c.slowCallLimit = cmp.Or(c.slowCallLimit, defaultSlowCall)
	l := c.leaseConfig().WithDefaults()
	c.BatchSize = l.BatchSize
	c.MaxParked = l.MaxParked
	c.Logger = l.Logger
	c.Observer = l.Observer
	c.probe = l.Probe
	return c
}

func (c *Config) isLocal(topic string) bool {
	return slices.ContainsFunc(c.LocalTopics, func(pattern string) bool {
		prefix, suffix, wildcard := strings.Cut(pattern, "*")
		rest, ok := strings.CutPrefix(topic, prefix)
		return topic == pattern || wildcard && ok && strings.HasSuffix(rest, suffix)
	})
}
