package integration

import (
	"context"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/daybook-go/daybook/internal/broker"
)

// Publisher connects at the first Publish, and tries again with each that follows until it succeeds. Most clients
// connect when they are made: a relay that is started while the broker is away would not start.
func Publisher(open func() (message.Publisher, error)) message.Publisher {
	return &publisher{broker.Lazy[message.Publisher]{Open: func(context.Context) (message.Publisher, error) { return open() }}}
}

// Subscriber connects at the first Subscribe, likewise. A runner that is started while the broker is away then goes on
// from the store.
func Subscriber(open func() (message.Subscriber, error)) message.Subscriber {
	return &subscriber{broker.Lazy[message.Subscriber]{Open: func(context.Context) (message.Subscriber, error) { return open() }}}
}

type publisher struct{ broker.Lazy[message.Publisher] }

func (p *publisher) Publish(topic string, messages ...*message.Message) error {
	client, err := p.Get(context.Background())
	if err != nil {
		return err
	}
	return client.Publish(topic, messages...)
}

type subscriber struct {
	broker.Lazy[message.Subscriber]
}

func (s *subscriber) Subscribe(ctx context.Context, topic string) (<-chan *message.Message, error) {
	client, err := s.Get(ctx)
	if err != nil {
		return nil, err
	}
	return client.Subscribe(ctx, topic)
}
