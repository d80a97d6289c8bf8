package broker

import (
	"context"
	"errors"
	"fmt"

	"github.com/ThreeDotsLabs/watermill/message"
)

// Receiver sends messages to out until the subscription's context ends or the subscription fails.
type Receiver func(out chan<- *message.Message)

type subscriber struct {
	client  *Client
	durable *string
	calls   calls
}

func (s *subscriber) Subscribe(ctx context.Context, topic string) (<-chan *message.Message, error) {
	ctx, leaveClient := s.client.calls.start(ctx)
	ctx, leave := s.calls.start(ctx)
	var receive Receiver
	driver, err := s.client.connected(ctx)
	if err == nil {
		receive, err = driver.Subscribe(ctx, topic, s.durable)
	}
	if err != nil {
		leave()
		leaveClient()
		return nil, fmt.Errorf("%s: subscribe to %q: %w", s.client.kind, topic, err)
	}
	out := make(chan *message.Message)
	go func() {
		defer leaveClient()
		defer leave()
		defer close(out)
		receive(out)
	}()
	return out, nil
}

func (s *subscriber) Close() error {
	s.calls.close()
	return nil
}

// Forward subscribes with a Watermill subscriber, and closes it when the subscription ends.
func Forward(ctx context.Context, s message.Subscriber, topic string) (Receiver, error) {
	messages, err := s.Subscribe(ctx, topic)
	if err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return func(out chan<- *message.Message) {
		defer s.Close()
		for msg := range messages {
			select {
			case out <- msg:
			case <-ctx.Done():
			}
		}
	}, nil
}

// Deliver sends msg to out and reports whether it was acknowledged before ctx ended.
func Deliver(ctx context.Context, out chan<- *message.Message, msg *message.Message) bool {
	msg.SetContext(ctx)
	select {
	case out <- msg:
	case <-ctx.Done():
		return false
	}
	select {
	case <-msg.Acked():
	case <-msg.Nacked():
	case <-ctx.Done():
	}
	return !msg.Nack() // Nack fails only after Ack
}
