// Package redisstream connects Daybook to Redis Streams. Pass the broker to App.Publish, App.Subscribe or App.Inbox:
//
//	broker, err := redisstream.New("redis://localhost:6379", redisstream.Config{})
//	if err != nil {
//		return err
//	}
//	defer broker.Close()
//	app.Publish("orders", broker)
//
// A topic is a stream, and a durable subscriber is a consumer group. Confirmed messages survive a crash only if the
// server runs with appendonly yes and appendfsync always. If the server may evict a stream, or the stream expires,
// durable subscribers refuse it and publishers log a warning. Redis Cluster is not supported.
package redisstream

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/messaging/broker"
	"github.com/daybook-go/daybook/outbox"
)

// Config configures [New]. The zero value works.
type Config struct {
	// TLS enables TLS with these settings, such as a private CA or a client certificate.
	TLS *tls.Config
	// Configure changes the client's settings last, for example to add a credentials provider. Batches use the
	// connections of single messages, so PoolSize limits both, and PipelinePoolSize has no effect.
	Configure func(*redis.Options)
	// MaxLen is roughly how many messages a stream keeps. Beyond that, it keeps those that a durable subscriber has not
	// acknowledged, for up to seven days. Default 1,000,000.
	MaxLen int64
	// MaxMessageBytes limits payload plus headers. Keep it below the server's proto-max-bulk-len: Redis answers a larger
	// message by disconnecting, which looks like an outage. Default 16 MiB.
	MaxMessageBytes int
	// AllowDataLoss permits eviction and expiry, and applies MaxLen to unread messages too. Set it only if all consumers
	// are subscriptions, which recover lost messages from the outbox.
	AllowDataLoss bool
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
	options.PipelinePoolSize = -1 // no separate pool for batches; see addTogether
	cfg.MaxLen, cfg.MaxMessageBytes = cmp.Or(cfg.MaxLen, 1_000_000), cmp.Or(cfg.MaxMessageBytes, 16<<20)
	client := broker.Dial("redisstream", Classify, func(context.Context) (broker.Driver, error) {
		lifetime, disconnect := context.WithCancel(context.Background())
		return &driver{cfg: cfg, options: *options, client: connect(lifetime, *options), disconnect: disconnect, calls: broker.NewCalls(1024)}, nil
	})
	client.Batch = maxBatch
	return client, nil
}

// connect returns a client whose commands fail at once when lifetime ends. go-redis honours only the deadline of a
// context, and its TLS dialer not even that.
func connect(lifetime context.Context, options redis.Options) *redis.Client {
	dial := options.Dialer
	if tcp := (&net.Dialer{Timeout: cmp.Or(options.DialTimeout, 5*time.Second)}); dial == nil && options.TLSConfig == nil {
		dial = tcp.DialContext
	} else if dial == nil {
		dial = (&tls.Dialer{NetDialer: tcp, Config: options.TLSConfig}).DialContext
	}
	options.Dialer = broker.DialUntil(lifetime, dial)
	return redis.NewClient(&options)
}

type driver struct {
	cfg        Config
	options    redis.Options
	client     *redis.Client // subscriptions have their own, because their reads block
	disconnect context.CancelFunc
	calls      *broker.Calls
	checks     broker.Checks
	losses     broker.Losses
	published  sync.Map // topic to *atomic.Uint64

	transactionCheck broker.Checks // has one entry, because it concerns no topic
	noTransactions   atomic.Bool
}

func (d *driver) Close() error {
	err := d.client.Close()
	d.disconnect()
	d.calls.Wait()
	return err
}

// Classify reports whether a publish error is caused by the message or by the environment.
func Classify(err error) eventstore.FailureKind {
	if errors.Is(err, errTooLarge) || redis.HasErrorPrefix(err, "WRONGTYPE") { // the topic's key is not a stream
		return eventstore.Permanent
	}
	return eventstore.Environment // no connection, OOM, LOADING, READONLY, MISCONF, NOREPLICAS, NOPERM, …
}
