package integration

import (
	"context"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/daybook-go/daybook/internal/messaging/broker"
)

// Publisher returns a publisher that calls open at the first Publish, and again at each later one until open succeeds.
// Most clients connect in their constructor, which would keep a relay from starting while the broker is unavailable.
func Publisher(open func() (message.Publisher, error)) message.Publisher {
	return &publisher{broker.Lazy[message.Publisher]{Open: func(context.Context) (message.Publisher, error) { return open() }}}
}

// Subscriber returns a subscriber that calls open at the first Subscribe, and again at each later one until open
// succeeds. A runner that starts while the broker is unavailable then reads from the store.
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
