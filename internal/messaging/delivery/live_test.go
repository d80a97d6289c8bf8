package delivery

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/outbox"
)

// listener runs Live until stop is called, and records the versions that it receives.
type listener struct {
	t      *testing.T
	stop   context.CancelFunc
	ended  chan error
	mu     sync.Mutex
	got    []int64
	handle func(outbox.Received) error
}

// notifyingSubscriber closes done when Subscribe has returned, after which no message is missed.
type notifyingSubscriber struct {
	message.Subscriber
	done chan struct{}
}

func (s notifyingSubscriber) Subscribe(ctx context.Context, topic string) (<-chan *message.Message, error) {
	defer close(s.done)
	return s.Subscriber.Subscribe(ctx, topic)
}

func listen(t *testing.T, sub message.Subscriber, l *listener) {
	t.Helper()
	ctx, stop := context.WithCancel(t.Context())
	l.t, l.stop, l.ended = t, stop, make(chan error, 1)
	ready := make(chan struct{})
	go func() {
		l.ended <- outbox.Live(ctx, notifyingSubscriber{sub, ready}, "orders", func(_ context.Context, r outbox.Received) error {
			l.mu.Lock()
			defer l.mu.Unlock()
			l.got = append(l.got, int64(r.Version))
			if l.handle != nil {
				return l.handle(r)
			}
			return nil
		})
	}()
	receiveWithin(t, ready)
}

func (l *listener) end() {
	l.t.Helper()
	l.stop()
	if err := receiveWithin(l.t, l.ended); err != nil {
		l.t.Errorf("Live returned %v, want nil", err)
	}
}

func (l *listener) check(want ...int64) {
	l.t.Helper()
	l.mu.Lock()
	defer l.mu.Unlock()
	if !slices.Equal(l.got, want) {
		l.t.Errorf("got %v, want %v", l.got, want)
	}
}

func receiveWithin[T any](t *testing.T, c <-chan T) T {
	t.Helper()
	select {
	case v := <-c:
		return v
	case <-time.After(testTimeout):
		t.Fatal("timed out")
		panic("unreachable")
	}
}

// orders publishes numbered orders. Publishing returns when every listener has acknowledged the message.
type orders struct {
	t       *testing.T
	channel *gochannel.GoChannel
	encoder *encoder
	last    int64
}

func newOrders(t *testing.T) *orders {
	channel := gochannel.NewGoChannel(gochannel.Config{BlockPublishUntilSubscriberAck: true}, nil)
	t.Cleanup(func() {
		if err := channel.Close(); err != nil {
			t.Error(err)
		}
	})
	return &orders{t: t, channel: channel, encoder: newEncoder(testEpoch, "daybook")}
}

func (o *orders) publish(numbers ...int64) {
	o.t.Helper()
	for _, n := range numbers {
		m := typicalEvent()
		m.Topic, m.Version, m.Position = "orders", eventstore.Version(n), at(n)
		o.send(o.encoder.encode(m, at(o.last)))
		o.last = n
	}
}

func (o *orders) send(msg *message.Message) {
	o.t.Helper()
	if err := o.channel.Publish("orders", msg); err != nil {
		o.t.Fatal(err)
	}
}

// The search listener is down for orders 3 to 6 and never receives them. The mail listener receives all eight.
func TestLiveIsLossy(t *testing.T) {
	t.Parallel()
	o := newOrders(t)
	search, mail := &listener{}, &listener{}
	listen(t, o.channel, search)
	listen(t, o.channel, mail)
	o.publish(1, 2)
	search.end()
	o.publish(3, 4, 5, 6)
	listen(t, o.channel, search)
	o.publish(7, 8)
	search.end()
	mail.end()
	search.check(1, 2, 7, 8)
	mail.check(1, 2, 3, 4, 5, 6, 7, 8)
}

func TestLiveDeliversOnlyMessages(t *testing.T) {
	t.Parallel()
	o := newOrders(t)
	var got []outbox.Received
	l := &listener{handle: func(r outbox.Received) error { got = append(got, r); return nil }}
	listen(t, o.channel, l)
	o.publish(4, 9)
	o.send(o.encoder.encodeHead("orders", 17, at(20), at(9))) // Live skips heads
	late := typicalEvent()
	late.Topic, late.Version, late.Position = "orders", 10, at(10)
	o.send(o.encoder.encodeSkip(late, at(9))) // and markers
	o.publish(11)
	o.send(o.encoder.encodeSkip(late, at(9)))
	o.send(o.encoder.encodeRedriven(late, at(9)))
	o.send(o.encoder.encodeDiscarded(late, at(9)))
	l.end()
	l.check(4, 9, 11, 10)
	if r := got[3]; !r.Redriven || r.Kind != outbox.KindEvent || got[2].Redriven {
		t.Errorf("got\n%+v\nwant only this event to be redriven", r)
	}
	m := typicalEvent()
	m.Topic, m.Version, m.Position = "orders", 9, at(9)
	if r := got[1]; r.Epoch != testEpoch || r.Previous != at(4) || r.Version == 0 || fmt.Sprint(r.OutboxMessage) != fmt.Sprint(m) {
		t.Errorf("got\n%+v\nwant\n%+v", r, m)
	}
}

// A message whose handler failed is acknowledged, so the next listener continues after it.
func TestLiveEndsWithTheFirstError(t *testing.T) {
	t.Parallel()
	o := newOrders(t)
	cause := errors.New("browser gone")
	l := &listener{handle: func(r outbox.Received) error {
		if r.Version == 2 {
			return cause
		}
		return nil
	}}
	listen(t, o.channel, l)
	o.publish(1, 2)
	if err := receiveWithin(t, l.ended); !errors.Is(err, cause) || !strings.HasPrefix(err.Error(), `outbox: listen to topic "orders": `) {
		t.Errorf("Live returned %v, want the handler's error", err)
	}
	l.stop()
	listen(t, o.channel, l)
	o.publish(3)
	o.send(message.NewMessage("foreign", nil))
	var he *outbox.HeaderError
	if err := receiveWithin(t, l.ended); !errors.As(err, &he) || he.Message != "foreign" {
		t.Errorf("Live returned %v, want a HeaderError", err)
	}
	l.stop()
	l.check(1, 2, 3)
}

func TestLiveEndsWithTheSubscriber(t *testing.T) {
	t.Parallel()
	o := newOrders(t)
	l := &listener{}
	listen(t, o.channel, l)
	if err := o.channel.Close(); err != nil {
		t.Fatal(err)
	}
	if err := receiveWithin(t, l.ended); !errors.Is(err, outbox.ErrSubscriberClosed) {
		t.Errorf("Live returned %v, want ErrSubscriberClosed", err)
	}
	l.stop()
	handle := func(context.Context, outbox.Received) error { return nil }
	if err := outbox.Live(t.Context(), o.channel, "orders", handle); err == nil || !strings.Contains(err.Error(), "closed") {
		t.Errorf("closed subscriber: got %v, want an error", err)
	}
}

// Live returns nil if its context is canceled and the handler returns the context's error.
func TestLiveCanceledDuringHandler(t *testing.T) {
	t.Parallel()
	o := newOrders(t)
	ctx, cancel := context.WithCancel(t.Context())
	ready, ended := make(chan struct{}), make(chan error, 1)
	go func() {
		ended <- outbox.Live(ctx, notifyingSubscriber{o.channel, ready}, "orders", func(ctx context.Context, _ outbox.Received) error {
			cancel()
			<-ctx.Done()
			return fmt.Errorf("push: %w", ctx.Err())
		})
	}()
	receiveWithin(t, ready)
	o.publish(1)
	if err := receiveWithin(t, ended); err != nil {
		t.Errorf("Live returned %v, want nil", err)
	}
}

func TestLiveRejectsNilArguments(t *testing.T) {
	t.Parallel()
	if err := outbox.Live(t.Context(), nil, "orders", func(context.Context, outbox.Received) error { return nil }); err == nil {
		t.Error("Live accepted a nil subscriber")
	}
	if err := outbox.Live(t.Context(), newOrders(t).channel, "orders", nil); err == nil {
		t.Error("Live accepted a nil handler")
	}
}
