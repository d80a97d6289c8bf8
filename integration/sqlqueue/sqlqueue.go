// Package sqlqueue tests package outbox/sqlqueue and keeps the constructors that preceded it.
package sqlqueue

import (
	"context"
	"errors"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/integration/internal/legacy"
	"github.com/daybook-go/daybook/outbox/sqlqueue"
)

// NewPublisher returns a publisher that does not create tables.
//
// Deprecated: Use [sqlqueue.New].
func NewPublisher(url string) (message.Publisher, error) {
	b, err := sqlqueue.New(url, sqlqueue.Config{NoCreate: true})
	if err != nil {
		return nil, err
	}
	return struct{ message.Publisher }{b}, nil // hides Classify from relays
}

// NewSubscriber returns a durable subscriber that starts at the beginning of the table.
//
// Deprecated: Use [sqlqueue.New].
func NewSubscriber(url, name string) (message.Subscriber, error) {
	b, err := sqlqueue.New(url, sqlqueue.Config{})
	if err != nil {
		return nil, err
	}
	return legacy.Durable(b, name), nil
}

// MakeTable creates the tables of a topic.
//
// Deprecated: Use [sqlqueue.New].
func MakeTable(url, topic string) error {
	b, err := sqlqueue.New(url, sqlqueue.Config{})
	if err != nil {
		return err
	}
	_, err = b.Subscribe(context.Background(), topic)
	return errors.Join(err, b.Close())
}

// Classify classifies a publish error.
//
// Deprecated: Use [sqlqueue.Classify].
func Classify(err error) eventstore.FailureKind { return sqlqueue.Classify(err) }
