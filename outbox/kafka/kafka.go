// Package kafka connects Daybook to Apache Kafka.
//
//	broker, err := kafka.New("kafka://localhost:9092", kafka.Config{})
//	defer broker.Close()
//	app.Publish("orders", broker) // or pass it to outbox.NewRelay, outbox.NewSubscription or inbox.New
//
// Messages are keyed by [outbox.PartitionKey], use the [outbox.KafkaBinding] and are confirmed by all in-sync replicas.
// A missing topic is created with the cluster's default partition count, replication factor and retention. A durable
// subscriber is the consumer group topic.name.
package kafka

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/broker"
	"github.com/daybook-go/daybook/outbox"
)

// Config configures [New]. The zero value works.
type Config struct {
	// TLS enables TLS with these settings, such as a private CA or a client certificate.
	TLS *tls.Config
	// Configure changes the client's settings last, for example the SASL mechanism or Producer.MaxMessageBytes.
	Configure func(*sarama.Config)
	// NoCreate makes a missing topic an error.
	NoCreate bool
	// NoBinding publishes without [outbox.KafkaBinding], for consumers that run a release without it.
	NoBinding bool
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
	return broker.New("kafka", Classify, func() (broker.Driver, error) {
		p, err := kafka.NewPublisher(kafka.PublisherConfig{
			Brokers: servers, OverwriteSaramaConfig: s, Marshaler: kafka.NewWithPartitioningMarshaler(outbox.PartitionKey),
		}, nil)
		if err != nil {
			return nil, err
		}
		d := &driver{publisher: p, servers: servers, settings: s, create: !cfg.NoCreate}
		if !cfg.NoBinding {
			d.publisher = outbox.KafkaBinding(p)
		}
		return d, nil
	}), nil
}

type driver struct {
	publisher message.Publisher
	servers   []string
	settings  *sarama.Config
	create    bool
	existing  sync.Map // topics that need not be created
}

func (d *driver) Publish(_ context.Context, topic string, messages []*message.Message) error {
	name := TopicName(topic)
	if _, ok := d.existing.Load(name); !ok {
		if err := d.ensureTopic(name); err != nil {
			return err
		}
	}
	err := d.publisher.Publish(name, messages...)
	if d.create && errors.Is(err, sarama.ErrUnknownTopicOrPartition) {
		d.existing.Delete(name)
		return fmt.Errorf("the topic is not ready: %v", err) // not wrapped: the message is not at fault
	}
	return err
}

// ensureTopic needs the permission to create topics only if the topic is missing.
func (d *driver) ensureTopic(name string) error {
	if !d.create {
		return nil
	}
	admin, err := sarama.NewClusterAdmin(d.servers, d.settings)
	if err != nil {
		return err
	}
	defer admin.Close()
	found, err := admin.DescribeTopics([]string{name})
	if err == nil && len(found) == 1 && found[0].Err == sarama.ErrUnknownTopicOrPartition {
		err = admin.CreateTopic(name, &sarama.TopicDetail{NumPartitions: -1, ReplicationFactor: -1}, false)
	}
	if err != nil && !errors.Is(err, sarama.ErrTopicAlreadyExists) {
		return fmt.Errorf("create topic %q: %w", name, err)
	}
	d.existing.Store(name, true)
	return nil
}

func (d *driver) Subscribe(ctx context.Context, topic string, durable *string) (broker.Receiver, error) {
	name, settings := TopicName(topic), *d.settings
	if err := d.ensureTopic(name); err != nil {
		return nil, err
	}
	cfg := kafka.SubscriberConfig{Brokers: d.servers, OverwriteSaramaConfig: &settings, Unmarshaler: kafka.DefaultMarshaler{}}
	if durable != nil {
		cfg.ConsumerGroup, settings.Consumer.Offsets.Initial = name+"."+*durable, sarama.OffsetOldest
	}
	s, err := kafka.NewSubscriber(cfg, nil)
	if err != nil {
		return nil, err
	}
	return broker.Forward(ctx, s, name)
}

func (d *driver) Close() error { return d.publisher.Close() }

var legalTopic = regexp.MustCompile(`^[A-Za-z0-9._-]+$`)

// TopicName returns the Kafka topic to create for a Daybook topic. It is the same name, unless Kafka forbids or reserves
// it; then it is a readable prefix with a hash. The broker takes the Daybook name.
func TopicName(topic string) string {
	reserved := []string{".", "..", "__consumer_offsets", "__transaction_state", "__share_group_state", "__cluster_metadata"}
	return broker.Name(topic, legalTopic.MatchString(topic) && !slices.Contains(reserved, topic))
}

// Classify classifies a publish error. No error that sarama retries is Permanent.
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
