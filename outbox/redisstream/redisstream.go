// Package redisstream connects Daybook to Redis Streams.
//
//	broker, err := redisstream.New("redis://localhost:6379", redisstream.Config{})
//	defer broker.Close()
//	app.Publish("orders", broker) // or pass it to outbox.NewRelay, outbox.NewSubscription or inbox.New
//
// A topic is a stream, and a durable subscriber is a consumer group. Confirmed messages survive a crash only if the
// server runs with appendonly yes, appendfsync always and maxmemory-policy noeviction. Redis Cluster is not supported.
package redisstream

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"time"

	"github.com/ThreeDotsLabs/watermill-redisstream/pkg/redisstream"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/redis/go-redis/v9"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/broker"
	"github.com/daybook-go/daybook/outbox"
)

// Config configures [New]. The zero value works.
type Config struct {
	// TLS enables TLS with these settings, such as a private CA or a client certificate.
	TLS *tls.Config
	// Configure changes the client's settings last, for example to add a credentials provider.
	Configure func(*redis.Options)
	// MaxLen is roughly how many messages a stream keeps, read or not. Default 1,000,000.
	MaxLen int64
	// MaxMessageBytes limits payload plus headers. Keep it below the server's proto-max-bulk-len: Redis answers a larger
	// message by disconnecting, which looks like an outage. Default 16 MiB.
	MaxMessageBytes int
}

// New returns a broker that connects on first use. url is redis://user:password@host:port/db, or rediss://… for TLS.
func New(url string, cfg Config) (outbox.Broker, error) {
	u, err := broker.ParseURL(url, "redis", "rediss")
	if err != nil {
		return nil, fmt.Errorf("redisstream: %w", err)
	}
	options, err := redis.ParseURL(u.String())
	if err != nil {
		return nil, fmt.Errorf("redisstream: %w", err)
	}
	if cfg.MaxLen < 0 || cfg.MaxMessageBytes < 0 {
		return nil, fmt.Errorf("redisstream: Config.MaxLen: %d, Config.MaxMessageBytes: %d: neither may be negative", cfg.MaxLen, cfg.MaxMessageBytes)
	}
	options.ContextTimeoutEnabled, options.TLSConfig = true, cmp.Or(cfg.TLS, options.TLSConfig)
	if cfg.Configure != nil {
		cfg.Configure(options)
	}
	return broker.New("redisstream", Classify, func() (broker.Driver, error) {
		return &driver{redis.NewClient(new(*options)), *options, cmp.Or(cfg.MaxLen, 1_000_000), cmp.Or(cfg.MaxMessageBytes, 16<<20)}, nil
	}), nil
}

type driver struct {
	client   *redis.Client
	options  redis.Options
	maxLen   int64
	maxBytes int
}

var errTooLarge = errors.New("message too large")

func (d *driver) Publish(ctx context.Context, topic string, messages []*message.Message) error {
	for _, msg := range messages {
		if size := broker.Size(msg); size > d.maxBytes {
			return fmt.Errorf("%w: %d bytes, and Config.MaxMessageBytes is %d", errTooLarge, size, d.maxBytes)
		}
		values, err := redisstream.DefaultMarshallerUnmarshaller{}.Marshal(topic, msg)
		if err != nil {
			return err
		}
		if err := d.client.XAdd(ctx, &redis.XAddArgs{Stream: topic, Values: values, MaxLen: d.maxLen, Approx: true}).Err(); err != nil {
			return err
		}
	}
	return nil
}

func (d *driver) Subscribe(ctx context.Context, topic string, durable *string) (broker.Receiver, error) {
	cfg := redisstream.SubscriberConfig{
		FanOutOldestId: "0", ClaimInterval: time.Second, MaxIdleTime: 5 * time.Second,
		DisableIndefiniteInitialBlock: true, // otherwise a subscription to an idle topic cannot end
		// The server has lost the group. Subscribing again creates it.
		ShouldStopOnReadErrors: func(err error) bool { return redis.HasErrorPrefix(err, "NOGROUP") },
	}
	if durable != nil {
		cfg.ConsumerGroup = *durable
	} else if last, err := d.client.XRevRangeN(ctx, topic, "+", "-", 1).Result(); err != nil {
		return nil, err
	} else if len(last) > 0 {
		cfg.FanOutOldestId = last[0].ID // "$" would miss messages between two reads
	}
	cfg.Client = redis.NewClient(new(d.options)) // blocking reads must not exhaust the publisher's pool
	s, err := redisstream.NewSubscriber(cfg, nil)
	if err != nil {
		return nil, errors.Join(err, cfg.Client.Close())
	}
	return broker.Forward(ctx, s, topic)
}

func (d *driver) Close() error { return d.client.Close() }

// Classify classifies a publish error.
func Classify(err error) eventstore.FailureKind {
	if errors.Is(err, errTooLarge) || redis.HasErrorPrefix(err, "WRONGTYPE") { // the topic's key is not a stream
		return eventstore.Permanent
	}
	return eventstore.Environment // no connection, OOM, LOADING, READONLY, MISCONF, NOREPLICAS, NOPERM, …
}
