// Package legacy gives a broker the behaviour of the deprecated constructors.
package legacy

import (
	"io"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/daybook-go/daybook/internal/worker/broker"
	"github.com/daybook-go/daybook/outbox"
)

// Connect takes the results of a broker package's New and connects at once.
func Connect(b outbox.Broker, err error) (outbox.Broker, error) {
	if err == nil {
		err = b.(*broker.Client).Connect()
	}
	if err != nil {
		return nil, err
	}
	return b, nil
}

// Durable returns a durable subscriber whose Close closes b.
func Durable(b outbox.Broker, name string) message.Subscriber { return durable{b.Durable(name), b} }

type durable struct {
	message.Subscriber
	owner io.Closer
}

func (d durable) Close() error { return d.owner.Close() }

// Publisher publishes a message even if its context has ended.
type Publisher struct{ message.Publisher }

// Publish implements a Watermill publisher.
func (p Publisher) Publish(topic string, messages ...*message.Message) error {
	for _, msg := range messages {
		if err := p.Publisher.Publish(topic, msg.Copy()); err != nil {
			return err
		}
	}
	return nil
}
