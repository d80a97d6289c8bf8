// Package kafka connects Daybook to Apache Kafka. Pass the broker to App.Publish, App.Subscribe or App.Inbox:
//
//	broker, err := kafka.New("kafka://localhost:9092", kafka.Config{})
//	if err != nil {
//		return err
//	}
//	defer broker.Close()
//	app.Publish("orders", broker)
//
// Messages are keyed by [outbox.PartitionKey], use the [outbox.KafkaBinding] and are confirmed by all in-sync replicas.
// A message that no relay has published is keyed by its [outbox.HeaderPartitionKey], which may be empty.
//
// A missing topic is created with the cluster's default partition count, replication factor and retention. A durable
// subscriber is the consumer group topic.name. A consumer needs only Read on the topic and on its group.
//
// Publishers and durable subscribers refuse a compacted topic: many entities share a key, so compaction would delete
// nearly all messages.
package kafka

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/messaging/broker"
	"github.com/daybook-go/daybook/outbox"
)

// Config configures [New]. The zero value works.
type Config struct {
	// TLS enables TLS with these settings, such as a private CA or a client certificate.
	TLS *tls.Config
	// Configure changes the client's settings last, for example the SASL mechanism or Producer.MaxMessageBytes.
	// The publisher never waits for more messages, so of Producer.Flush only MaxMessages applies. New logs a warning
	// to the default logger if another of its fields is set.
	Configure func(*sarama.Config)
	// NoCreate makes a missing topic an error.
	NoCreate bool
	// NoBinding publishes without [outbox.KafkaBinding], for consumers that run a release without it.
	NoBinding bool
	// AllowDataLoss permits compaction, and a retention below one minute. Set it only if all consumers are subscriptions,
	// which recover lost messages from the outbox.
	AllowDataLoss bool
}

// New returns a broker that connects on first use. url is kafka://user:password@host:port, or kafkas://… for TLS.
// Further servers follow as ",host:port". A user name enables SASL/PLAIN.
func New(url string, cfg Config) (outbox.Broker, error) {
	s := sarama.NewConfig()
	s.ClientID = "daybook"
	s.Net.DialTimeout = 5 * time.Second
	s.Net.TLS.Enable, s.Net.TLS.Config = cfg.TLS != nil, cfg.TLS
	s.Metadata.AllowAutoTopicCreation = false
	s.Producer.RequiredAcks, s.Producer.Return.Successes = sarama.WaitForAll, true
	s.Producer.Idempotent, s.Net.MaxOpenRequests = true, 1 // keeps the client's retries in order
	s.Consumer.Retry.Backoff = 250 * time.Millisecond
	var servers []string
	for server := range strings.SplitSeq(url, ",") {
		u, err := broker.ParseURL(server, "kafka", "kafkas")
		if err != nil {
			return nil, fmt.Errorf("kafka: %w", err)
		}
		if u.RawQuery != "" {
			return nil, errors.New("kafka: URL parameters are not supported: use kafkas:// for TLS and Config.Configure for other settings")
		}
		servers = append(servers, net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), "9092")))
		s.Net.TLS.Enable = s.Net.TLS.Enable || u.Scheme == "kafkas"
		if u.User != nil {
			s.Net.SASL.Enable, s.Net.SASL.User = true, u.User.Username()
			s.Net.SASL.Password, _ = u.User.Password()
		}
	}
	if cfg.Configure != nil {
		cfg.Configure(s)
	}
	if err := s.Validate(); err != nil {
		return nil, err
	}
	if flush := s.Producer.Flush; flush.Frequency > 0 || flush.Messages > 0 || flush.Bytes > 0 {
		slog.Warn("kafka: these fields of Producer.Flush have no effect, because the publisher sends what is waiting as one batch",
			"Frequency", flush.Frequency, "Messages", flush.Messages, "Bytes", flush.Bytes, "remedy", "remove them; Producer.Flush.MaxMessages limits a batch")
	}
	client := broker.Dial("kafka", Classify, func(ctx context.Context) (broker.Driver, error) { return open(ctx, servers, s, cfg) })
	client.Batch = maxBatch
	return client, nil
}

type driver struct {
	servers  []string
	settings *sarama.Config
	cfg      Config

	// Publishers share these. Subscriptions and audits have their own connections.
	publishing cluster
	disconnect context.CancelFunc
	publisher  broker.Lazy[message.Publisher]
	calls      *broker.Calls
	checks     broker.Checks

	losses    broker.Losses
	compacted sync.Map // consumer group to the error with which it stopped at removed records
}

// open returns a driver after checking that the cluster accepts the client. The producer starts only with the first
// publish, because it needs write permission.
func open(ctx context.Context, servers []string, settings *sarama.Config, cfg Config) (broker.Driver, error) {
	client, err := newClient(servers, connect(ctx, servers, settings).settings)
	if err != nil {
		return nil, cmp.Or(context.Cause(ctx), err)
	}
	defer client.Close()
	lifetime, disconnect := context.WithCancel(context.Background())
	d := &driver{servers: servers, settings: settings, cfg: cfg, disconnect: disconnect, calls: broker.NewCalls(maxSenders)}
	d.publishing = connect(lifetime, servers, settings)
	d.publisher.Open = func(context.Context) (message.Publisher, error) {
		p, err := newProducer(d.publishing)
		if err != nil || cfg.NoBinding {
			return p, err
		}
		return outbox.KafkaBinding(p), nil
	}
	return d, nil
}

func (d *driver) Publish(ctx context.Context, topic string, messages []*message.Message) error {
	copies := make([]*message.Message, len(messages)) // the call can outlive Publish
	for i, msg := range messages {
		copies[i] = msg.Copy()
		copies[i].SetContext(ctx)
	}
	return d.calls.Do(ctx, func() error { return d.publish(ctx, TopicName(topic), copies) })
}

func (d *driver) publish(ctx context.Context, name string, messages []*message.Message) error {
	p, err := d.publisher.Get(ctx)
	if err != nil {
		return err
	}
	err = d.checks.Run(name, min(cmp.Or(d.settings.Metadata.RefreshFrequency, time.Minute), time.Minute), func() error {
		return d.publishing.withTopic(name, func(t topic) error {
			_, err := t.prepare(!d.cfg.NoCreate, d.cfg.AllowDataLoss)
			return err
		})
	})
	if err = cmp.Or(err, context.Cause(ctx)); err == nil {
		err = p.Publish(name, messages...)
	}
	if !d.cfg.NoCreate && errors.Is(err, sarama.ErrUnknownTopicOrPartition) {
		d.checks.Forget(name)
		return fmt.Errorf("the topic is not ready: %v", err) // not wrapped: the message is not at fault
	}
	return withMissingRight(err, name)
}

// withMissingRight names the right that a publisher lacks, which Kafka's errors do not.
func withMissingRight(err error, topic string) error {
	switch {
	case errors.Is(err, errMayNotCreate):
		return err
	case errors.Is(err, sarama.ErrTopicAuthorizationFailed):
		return fmt.Errorf("grant Write on topic %q: %w", topic, err)
	case errors.Is(err, sarama.ErrClusterAuthorizationFailed): // also the answer to a user who may write to no topic
		return fmt.Errorf("grant Write on topic %q, and IdempotentWrite on the cluster (on MSK, WriteDataIdempotently): %w", topic, err)
	}
	return err
}

func (d *driver) Close() error {
	d.disconnect()
	d.calls.Wait()
	return d.publisher.Close()
}

var legalTopic = regexp.MustCompile(`^[A-Za-z0-9._-]+$`)

// TopicName returns the name in Kafka of a Daybook topic. It is the same name unless Kafka forbids or reserves it; then
// it is a readable prefix with a hash. Use it to create topics yourself, but pass the Daybook name to the broker.
func TopicName(topic string) string {
	reserved := []string{".", "..", "__consumer_offsets", "__transaction_state", "__share_group_state", "__cluster_metadata"}
	return broker.Name(topic, legalTopic.MatchString(topic) && !slices.Contains(reserved, topic))
}

// Classify reports whether a publish error is caused by the message, is transient, or is caused by the environment. No
// error that the publisher retries is Permanent.
func Classify(err error) eventstore.FailureKind {
	var settings sarama.ConfigurationError
	switch {
	case errors.Is(err, sarama.ErrMessageSizeTooLarge), errors.Is(err, sarama.ErrMessageSetSizeTooLarge),
		errors.Is(err, sarama.ErrInvalidTopic), errors.Is(err, sarama.ErrInvalidRecord):
		return eventstore.Permanent
	case errors.As(err, &settings) && strings.Contains(string(settings), "larger than configured Producer.MaxMessageBytes"):
		return eventstore.Permanent // any other ConfigurationError affects every message
	case errors.Is(err, sarama.ErrInvalidMessage), // a failed checksum
		errors.Is(err, sarama.ErrUnknownTopicOrPartition): // also while a topic is created or a partition moves
		return eventstore.Transient
	}
	return eventstore.Environment // no brokers, no leader, too few replicas, rights, …
}
