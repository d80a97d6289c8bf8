package adaptertest

import (
	"context"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/integration/brokertest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/outbox"
)

// Server is a running broker on which [Faults] checks an adapter.
type Server struct {
	Open Open
	// URL connects as a user with all rights. The server must require its password.
	URL string
	// Consumer returns the URL of a user with only the rights to consume an existing topic, both plainly and under the
	// durable name.
	Consumer func(t *testing.T, topic, durable string) string
	// Foreign writes to an existing topic with the broker's own client, and returns the number of messages. They differ
	// from each other, and none is in the adapter's format.
	Foreign func(t *testing.T, topic string) int
	// AckTimeout is how long the server waits for an acknowledgement before it delivers a message again. It is zero if the
	// server waits longer than a test can.
	AckTimeout time.Duration
	// Proxied returns a broker whose connections all pass through the proxy. By default the host in URL is replaced.
	Proxied func(t *testing.T, p *Proxy) outbox.Broker
	// Refusals are the ways in which the test can withdraw and restore the access of a running consumer.
	Refusals []Refusal
}

// Faults checks the part of the contract that concerns failures. It uses topics that begin with "fault".
func Faults(t *testing.T, s Server) {
	t.Run("consumer outage", s.consumerOutage)
	t.Run("inbox outage", s.inboxOutage)
	t.Run("wrong credentials", s.wrongCredentials)
	t.Run("frozen before connecting", func(t *testing.T) { s.frozen(t, "faultcold", false) })
	t.Run("frozen while in use", func(t *testing.T) { s.frozen(t, "faultwarm", true) })
	t.Run("foreign messages", s.foreignMessages)
	t.Run("consumer rights", s.consumerRights)
	t.Run("health", s.health)
}

// Redeliveries exceeds the lowest default delivery limit of a supported broker, which is 20 on RabbitMQ 4.
const Redeliveries = 25

// Next returns the next message.
func Next(t *testing.T, messages <-chan *message.Message) *message.Message {
	t.Helper()
	select {
	case got := <-messages:
		if got == nil {
			t.Fatal("the subscription ended")
		}
		return got
	case <-time.After(livetest.Timeout):
		t.Fatal("no message arrived")
		return nil
	}
}

// ExpectAll acknowledges messages until all of want have arrived. It allows any order, duplicates and other messages.
func ExpectAll(t *testing.T, messages <-chan *message.Message, want ...*message.Message) {
	t.Helper()
	missing := map[string]bool{}
	for _, msg := range want {
		missing[msg.UUID] = true
	}
	defer func() {
		if len(missing) > 0 {
			t.Errorf("%d of %d messages did not arrive", len(missing), len(want))
		}
	}()
	for len(missing) > 0 {
		got := Next(t, messages)
		delete(missing, got.UUID)
		got.Ack()
	}
}

// Outage publishes 30 messages while a durable subscriber fails in every way, and checks that all arrive afterwards.
func Outage(t *testing.T, b outbox.Broker, topic, durable string, ackTimeout time.Duration) {
	t.Helper()
	// The subscriber is established first, so that a replay for new subscribers cannot hide a loss.
	first := b.Durable(durable)
	messages := Subscribe(t, first, topic)
	for range 2 {
		ExpectAll(t, messages, Send(t, b, topic))
	}
	var sent []*message.Message
	for range 30 {
		sent = append(sent, Send(t, b, topic))
	}
	for range Redeliveries {
		Next(t, messages).Nack()
	}
	Next(t, messages)
	time.Sleep(ackTimeout + ackTimeout/5) // the fault: a handler that outlasts the timeout
	check(t, first.Close())
	for range Redeliveries {
		s := b.Durable(durable)
		Next(t, Subscribe(t, s, topic))
		check(t, s.Close())
	}
	ExpectAll(t, Subscribe(t, b.Durable(durable), topic), sent...)
}

func (s Server) consumerOutage(t *testing.T) {
	Outage(t, s.Open.Broker(t, s.URL), "faultoutage", "stock", s.AckTimeout)
}

func (s Server) inboxOutage(t *testing.T) { InboxOutage(t, s.Open.Broker(t, s.URL), "faultinbox") }

func (s Server) url(t *testing.T) *url.URL {
	u, err := url.Parse(s.URL)
	check(t, err)
	return u
}

// wrongCredentials requires an error from Subscribe, because an open channel that stays empty looks healthy.
func (s Server) wrongCredentials(t *testing.T) {
	const topic = "faultlogin"
	Send(t, s.Open.Broker(t, s.URL), topic)
	u := s.url(t)
	u.User = url.UserPassword(u.User.Username(), "hunter")
	b := s.Open.Broker(t, u.String())
	brokertest.Refused(t, b, topic, brokertest.Message(1), "", b.Classify, eventstore.Environment)
	for _, subscriber := range []message.Subscriber{b, b.Durable("stock")} {
		if _, err := subscriber.Subscribe(t.Context(), topic); err == nil || strings.Contains(err.Error(), "hunter") {
			t.Errorf("Subscribe returned %v, want an error without the password", err)
		}
	}
}

func (s Server) consumerRights(t *testing.T) {
	const topic = "faultrights"
	publisher := s.Open.Broker(t, s.URL)
	earlier := Send(t, publisher, topic)
	b := s.Open.Broker(t, s.Consumer(t, topic, "stock"))
	stock := b.Durable("stock")
	plain, durable := Subscribe(t, b, topic), Subscribe(t, stock, topic)
	later := Send(t, publisher, topic)
	Expect(t, plain, later).Ack()
	ExpectAll(t, durable, earlier, later)
	check(t, stock.Close())
	ExpectAll(t, Subscribe(t, b.Durable("stock"), topic), Send(t, publisher, topic))

	ctx, cancel := context.WithTimeout(t.Context(), time.Second) // some servers do not answer a forbidden publish
	defer cancel()
	forbidden := brokertest.Message(1)
	forbidden.SetContext(ctx)
	brokertest.Refused(t, b, topic, forbidden, "", b.Classify, eventstore.Environment)
}

// returnTimeout bounds a call whose context has ended. It is well below the timeouts of the adapters and their clients.
const returnTimeout = 10 * time.Second

// background starts a call in a goroutine. The returned function fails the test unless the call returns within
// returnTimeout.
func background(t *testing.T, name string, call func() error) (wait func() error) {
	done := make(chan error, 1)
	go func() { done <- call() }()
	return func() error {
		t.Helper()
		select {
		case err := <-done:
			return err
		case <-time.After(returnTimeout):
			t.Fatalf("%s still blocks after %v", name, returnTimeout)
			return nil
		}
	}
}

// drain rejects messages until the subscription ends. If err is not nil, it returns err at once.
func drain(messages <-chan *message.Message, err error) error {
	if err == nil {
		for msg := range messages {
			msg.Nack()
		}
	}
	return err
}

func (s Server) proxied(t *testing.T, p *Proxy) outbox.Broker {
	if s.Proxied != nil {
		return s.Proxied(t, p)
	}
	u := s.url(t)
	u.Host = p.Address(u.Host)
	return s.Open.Broker(t, u.String())
}

func (s Server) frozen(t *testing.T, topic string, inUse bool) {
	p := NewProxy(t)
	closing, surviving := s.proxied(t, p), s.proxied(t, p)
	var ended []func() error
	if inUse {
		RoundTrip(t, surviving, topic+"other")
		plain, durable := Subscribe(t, closing, topic), Subscribe(t, closing.Durable("stock"), topic)
		msg := Send(t, closing, topic)
		Expect(t, plain, msg).Ack()
		Expect(t, durable, msg)
		ended = append(ended,
			background(t, "a subscription", func() error { return drain(plain, nil) }),
			background(t, "a durable subscription", func() error { return drain(durable, nil) }))
	}
	p.Freeze()
	defer func() {
		if p.thawed != nil { // lets a failed test clean up
			p.Thaw()
		}
	}()
	calls := func(ctx context.Context, b outbox.Broker, when string) []func() error {
		msg := brokertest.Message(1)
		msg.SetContext(ctx)
		return []func() error{
			background(t, "Publish "+when, func() error {
				if err := b.Publish(topic, msg); err == nil || b.Classify(err) != eventstore.Environment {
					t.Errorf("Publish %s returned %v, want an error of the environment", when, err)
				}
				return nil
			}),
			background(t, "Subscribe "+when, func() error { return drain(b.Subscribe(ctx, topic)) }),
			background(t, "a durable Subscribe "+when, func() error { return drain(b.Durable("billing").Subscribe(ctx, topic)) }),
		}
	}
	// The calls without a deadline go first, so that the others also have to get past them.
	ended = append(ended, calls(context.Background(), closing, "after Close")...)
	livetest.Eventually(t, "the proxy holds data back", func() bool { return p.Stalled() > 0 })
	ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	for _, wait := range append(calls(ctx, closing, "after its deadline"), calls(ctx, surviving, "after its deadline")...) {
		_ = wait()
	}
	check(t, background(t, "Close", closing.Close)())
	for _, wait := range ended {
		_ = wait()
	}

	p.Thaw()
	livetest.Eventually(t, "publishing works again", func() bool { return surviving.Publish(topic, brokertest.Message(1)) == nil })
	ExpectAll(t, Subscribe(t, surviving, topic), Send(t, surviving, topic))
}
