package broker

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/brokerstatus"
	"github.com/daybook-go/daybook/internal/base/finding"
)

var errNoAnswer = fmt.Errorf("the server did not answer within %v", Timeout)

// ErrSilent is the cause that a Receiver reports after [Silence].
var ErrSilent = fmt.Errorf("the server has not answered for %v", Silence)

// Receiver sends messages to out until the subscription's context ends or the subscription fails.
type Receiver func(out chan<- *message.Message)

type subscriber struct {
	client  *Client
	durable *string
	calls   callGroup
}

func (s *subscriber) Subscribe(ctx context.Context, topic string) (<-chan *message.Message, error) {
	request := Request{Topic: topic, Durable: s.durable}
	if monitor, ok := brokerstatus.From(ctx); ok && monitor.Consumer {
		s.client.detached.Delete(monitor)
		unlocated.Delete(monitor)
		if request.Durable == nil && monitor.Durable != "" {
			request.Durable = &monitor.Durable
		}
		return s.open(ctx, request)
	}
	if err := s.refuseDetachedInbox(topic); err != nil {
		return nil, err
	}
	request.Ordered = true
	plain := &plainSubscription{from: s, request: request}
	return plain.start(ctx)
}

// enter returns a context that ends when the subscriber or its client is closed. Close waits for leave.
func (s *subscriber) enter(ctx context.Context) (_ context.Context, leave func()) {
	ctx, leaveClient := s.client.calls.start(ctx)
	ctx, leaveSubscriber := s.calls.start(ctx)
	return ctx, func() {
		leaveSubscriber()
		leaveClient()
	}
}

// open subscribes once. The channel is closed when the driver's Receiver returns.
func (s *subscriber) open(ctx context.Context, r Request) (<-chan *message.Message, error) {
	ctx, leave := s.enter(ctx)
	ctx, cancel := context.WithCancelCause(ctx)
	timeout := time.AfterFunc(Timeout, func() { cancel(errNoAnswer) })
	var receive Receiver
	driver, err := s.client.connected(ctx)
	if err == nil {
		receive, err = driver.Subscribe(ctx, r)
	}
	timeout.Stop()
	if err != nil {
		if cause := context.Cause(ctx); cause != nil && !errors.Is(err, cause) {
			err = fmt.Errorf("%w: %w", cause, err)
		}
		leave()
		return nil, fmt.Errorf("%s: subscribe to %q: %w", s.client.kind, r.Topic, err)
	}
	out := make(chan *message.Message)
	go func() {
		defer leave()
		defer close(out)
		receive(out)
	}()
	return out, nil
}

// Audit returns the findings of the driver, if it is an [Auditor] and the subscriber is durable.
func (s *subscriber) Audit(ctx context.Context, topic string) ([]finding.Finding, error) {
	ctx, done := s.client.calls.start(ctx)
	defer done()
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	var losses []Loss
	driver, err := s.client.connected(ctx)
	if auditor, ok := driver.(Auditor); ok && err == nil && s.durable != nil {
		losses, err = auditor.Audit(ctx, topic, *s.durable)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: read the settings of %q: %w", s.client.kind, topic, err)
	}
	return findingsOf(topic, losses), nil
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

// DeliverUntilAcked delivers a new result of decode until one is acknowledged. It returns false if ctx ends first.
func DeliverUntilAcked(ctx context.Context, out chan<- *message.Message, decode func() *message.Message) bool {
	for ctx.Err() == nil {
		if Deliver(ctx, out, decode()) {
			return true
		}
		backoff.Sleep(ctx, RedeliveryDelay)
	}
	return false
}

// CancelAfterGrace calls cancel, which ends lifetime, when ctx has been done for grace. It gives a subscription that ends
// time to store its acknowledgements. stop is as in [context.AfterFunc].
func CancelAfterGrace(ctx, lifetime context.Context, grace time.Duration, cancel func()) (stop func() bool) {
	return context.AfterFunc(ctx, func() {
		backoff.Sleep(lifetime, grace)
		cancel()
	})
}
