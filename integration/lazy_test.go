package integration_test

import (
	"context"
	"errors"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/daybook-go/daybook/integration"
	"github.com/daybook-go/daybook/integration/brokertest"
)

var errUnavailable = errors.New("the broker is unavailable")

// countingPublisher accepts and counts all messages.
type countingPublisher struct{ n int }

func (p *countingPublisher) Publish(_ string, messages ...*message.Message) error {
	p.n += len(messages)
	return nil
}
func (p *countingPublisher) Close() error { return nil }

func TestPublisherConnectsLate(t *testing.T) {
	t.Parallel()
	broker, opened := &countingPublisher{}, 0
	p := integration.Publisher(func() (message.Publisher, error) {
		if opened++; opened < 3 {
			return nil, errUnavailable
		}
		return broker, nil
	})
	for i, want := range []error{errUnavailable, errUnavailable, nil, nil} {
		if err := p.Publish("t", brokertest.Message(1)); !errors.Is(err, want) {
			t.Errorf("publish %d: got %v, want %v", i, err, want)
		}
	}
	if opened != 3 || broker.n != 2 {
		t.Errorf("opened %d times, published %d messages; want 3 and 2", opened, broker.n)
	}
	if err := p.Close(); err != nil {
		t.Error(err)
	}
	if err := p.Publish("t", brokertest.Message(1)); err == nil {
		t.Error("Publish succeeded after Close")
	}
}

// closeCounter is a subscriber that counts the calls of Close.
type closeCounter struct{ closed int }

func (*closeCounter) Subscribe(context.Context, string) (<-chan *message.Message, error) {
	return nil, nil
}
func (s *closeCounter) Close() error { s.closed++; return nil }

func TestSubscriberConnectsLate(t *testing.T) {
	t.Parallel()
	inner, unavailable := &closeCounter{}, true
	open := func() (message.Subscriber, error) {
		if unavailable {
			return nil, errUnavailable
		}
		return inner, nil
	}
	unused := integration.Subscriber(open)
	if err := unused.Close(); err != nil { // it has never connected
		t.Error(err)
	}
	s := integration.Subscriber(open)
	if _, err := s.Subscribe(t.Context(), "t"); !errors.Is(err, errUnavailable) {
		t.Errorf("got %v, want %v", err, errUnavailable)
	}
	unavailable = false
	if _, err := s.Subscribe(t.Context(), "t"); err != nil {
		t.Error(err)
	}
	for range 2 {
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	}
	if inner.closed != 1 {
		t.Errorf("closed %d times, want once", inner.closed)
	}
}
