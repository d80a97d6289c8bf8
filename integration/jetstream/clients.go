// Package jetstream tests package outbox/jetstream and keeps the constructors that preceded it.
// It can also run a NATS server in the process.
package jetstream

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/nats-io/nats.go"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/integration/internal/legacy"
	"github.com/daybook-go/daybook/internal/worker/broker"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/jetstream"
)

// MakeStream creates the stream of a topic with the given number of replicas, or updates the existing stream. Call it
// together with your migrations, because a topic without a stream cannot be published.
//
// The stream and its subject are named after the topic. If NATS forbids that name, such as a stream name with a dot, a
// readable prefix with a hash is used.
func MakeStream(ctx context.Context, url, topic string, replicas int) error {
	conn, err := nats.Connect(url)
	if err != nil {
		return fmt.Errorf("jetstream: make stream %q: %w", topic, err)
	}
	defer conn.Close()
	js, err := conn.JetStream(nats.Context(ctx))
	if err != nil {
		return fmt.Errorf("jetstream: make stream %q: %w", topic, err)
	}
	cfg := &nats.StreamConfig{
		Name: broker.NATSName(topic), Subjects: []string{broker.NATSSubject(topic)}, // a single subject orders all partitions
		Storage: nats.FileStorage, Replicas: replicas,
		Retention: nats.LimitsPolicy, MaxAge: 24 * time.Hour, // subscribers read older messages from the outbox
	}
	if _, err = js.AddStream(cfg); errors.Is(err, nats.ErrStreamNameAlreadyInUse) {
		_, err = js.UpdateStream(cfg)
	}
	if err != nil {
		return fmt.Errorf("jetstream: make stream %q: %w", topic, err)
	}
	return nil
}

func connect(url string) (outbox.Broker, error) {
	return legacy.Connect(jetstream.New(cmp.Or(url, nats.DefaultURL), jetstream.Config{NoCreate: true}))
}

// NewPublisher connects a publisher that does not create streams.
//
// Deprecated: Use [jetstream.New].
func NewPublisher(url string) (message.Publisher, error) {
	b, err := connect(url)
	if err != nil {
		return nil, err
	}
	return publisher{legacy.Publisher{Publisher: b}}, nil
}

type publisher struct{ message.Publisher }

func (p publisher) Publish(topic string, messages ...*message.Message) error {
	err := p.Publisher.Publish(topic, messages...)
	if errors.Is(err, nats.ErrNoMatchingStream) {
		return &NoStreamError{topic, nats.ErrNoStreamResponse}
	}
	return err
}

// NoStreamError reports that JetStream is reachable but has no stream for a topic.
type NoStreamError struct {
	Topic string
	Err   error
}

// Error names the topic and the remedy.
func (e *NoStreamError) Error() string {
	return fmt.Sprintf("jetstream: publish on %q: no stream takes this subject: make one: %v", e.Topic, e.Err)
}

// Unwrap returns the client's error.
func (e *NoStreamError) Unwrap() error { return e.Err }

// Subscriber is a Watermill subscriber with its own connection.
type Subscriber struct{ message.Subscriber }

// NewSubscriber connects a subscriber that receives the messages published from now on.
//
// Deprecated: Use [jetstream.New].
func NewSubscriber(url string) (*Subscriber, error) {
	b, err := connect(url)
	if err != nil {
		return nil, err
	}
	return &Subscriber{b}, nil
}

// NewDurable connects a durable subscriber that starts at the beginning of the stream.
//
// Deprecated: Use [jetstream.New].
func NewDurable(url, name string) (*Subscriber, error) {
	b, err := connect(url)
	if err != nil {
		return nil, err
	}
	return &Subscriber{legacy.Durable(b, name)}, nil
}

// Classify classifies a publish error.
//
// Deprecated: Use [jetstream.Classify].
func Classify(err error) eventstore.FailureKind {
	if _, ok := errors.AsType[*NoStreamError](err); ok {
		return eventstore.Permanent
	}
	return jetstream.Classify(err)
}
