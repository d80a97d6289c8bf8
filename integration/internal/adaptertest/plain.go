package adaptertest

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/google/uuid"

	"github.com/daybook-go/daybook/integration/brokertest"
	"github.com/daybook-go/daybook/internal/messaging/broker"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/outbox"
)

// Watermill checks what the users of Watermill expect of a broker. It needs only Open, URL and Proxied of s. It replaces
// the default logger, so the test must not be parallel.
func Watermill(t *testing.T, s Server, restart func() error) {
	var log livetest.LogBuffer
	defer slog.SetDefault(slog.Default())
	slog.SetDefault(log.Logger())
	t.Run("a nack keeps the order", s.nackKeepsOrder)
	t.Run("messages of a handler", s.ownMessages)
	t.Run("markers", s.markers)
	t.Run("deliveries lost in a cut", s.lostDeliveries)
	t.Run("a restart keeps the order", s.restartKeepsOrder)
	t.Run("a crash keeps the order", s.crashKeepsOrder)
	t.Run("outages", func(t *testing.T) { s.plainOutages(t, &log) })
	t.Run("router", func(t *testing.T) { s.router(t, restart) })
}

func (s Server) nackKeepsOrder(t *testing.T) {
	const topic, failures = "nack", 3
	b := s.Open.Broker(t, s.URL)
	subscriptions := []<-chan *message.Message{Subscribe(t, b, topic), Subscribe(t, b.Durable("stock"), topic)}
	sent := SendN(t, b, topic, 10)
	for _, messages := range subscriptions {
		Expect(t, messages, sent[0]).Ack()
		began := time.Now()
		for range failures {
			Expect(t, messages, sent[1]).Nack()
		}
		Expect(t, messages, sent[1]).Ack()
		if took := time.Since(began); took < failures*broker.RedeliveryDelay {
			t.Errorf("%d redeliveries took only %v", failures, took)
		}
		for _, msg := range sent[2:] {
			Expect(t, messages, msg).Ack()
		}
	}
}

func (s Server) ownMessages(t *testing.T) {
	b := s.Open.Broker(t, s.URL)
	sent := []*message.Message{message.NewMessage("", nil), {UUID: "without metadata", Payload: []byte{0, 0xff}}}
	for range 10 {
		sent = append(sent, message.NewMessage(uuid.NewString(), []byte("own")))
	}
	check(t, b.Publish("own", sent...))
	messages := Subscribe(t, b.Durable("stock"), "own")
	for _, msg := range sent {
		Expect(t, messages, msg).Ack()
	}
}

func (s Server) markers(t *testing.T) {
	const topic = "markers"
	b := s.Open.Broker(t, s.URL)
	plain, durable := Subscribe(t, b, topic), Subscribe(t, b.Durable("stock"), topic)
	var sent []*message.Message
	for _, kind := range []outbox.Kind{outbox.KindHead, outbox.KindSkip, outbox.KindEvent} {
		msg := brokertest.Message(0)
		msg.Metadata[outbox.HeaderKind] = string(kind)
		msg.Metadata[outbox.HeaderEpoch] = uuid.NewString()
		sent = append(sent, msg)
	}
	check(t, b.Publish(topic, sent...))
	for _, msg := range sent {
		Expect(t, plain, msg).Ack()
		Expect(t, durable, msg).Ack()
	}
}

// lostDeliveries cuts a connection on which the server has sent messages that have not arrived.
func (s Server) lostDeliveries(t *testing.T) {
	const topic = "lost"
	p, direct := NewProxy(t), s.Open.Broker(t, s.URL)
	messages := Subscribe(t, s.proxied(t, p).Durable("stock"), topic)
	first := Send(t, direct, topic)
	Expect(t, messages, first).Ack()
	lost := brokertest.Message(1)
	p.CutAt(lost.UUID)
	brokertest.Taken(t, direct, topic, lost)
	expectInOrder(t, messages, first, append([]*message.Message{lost}, SendN(t, direct, topic, 50)...))
}

// restartKeepsOrder replaces a subscriber that keeps failing, as the deployment of a fix does.
func (s Server) restartKeepsOrder(t *testing.T) {
	const topic = "restart"
	b := s.Open.Broker(t, s.URL)
	subscriber := b.Durable("stock")
	messages := Subscribe(t, subscriber, topic)
	for range 3 {
		first := Send(t, b, topic)
		ExpectAll(t, messages, first)
		sent := SendN(t, b, topic, 4)
		Expect(t, messages, sent[0]).Nack()
		Expect(t, messages, sent[0]).Nack()
		check(t, subscriber.Close())
		subscriber = b.Durable("stock")
		messages = Subscribe(t, subscriber, topic)
		expectInOrder(t, messages, first, sent)
	}
}

// crashKeepsOrder replaces a subscriber that has died with unacknowledged messages.
func (s Server) crashKeepsOrder(t *testing.T) {
	const topic = "crash"
	p, direct := NewProxy(t), s.Open.Broker(t, s.URL)
	messages := Subscribe(t, s.proxied(t, p).Durable("stock"), topic)
	first := Send(t, direct, topic)
	Expect(t, messages, first).Ack()
	sent := SendN(t, direct, topic, 50)
	Expect(t, messages, sent[0])
	p.SetDown(true)
	expectInOrder(t, Subscribe(t, direct.Durable("stock"), topic), first, sent)
}

// expectInOrder acknowledges messages until all that were sent have arrived. They and an earlier one may be repeated.
func expectInOrder(t *testing.T, messages <-chan *message.Message, earlier *message.Message, sent []*message.Message) {
	t.Helper()
	seen := map[string]bool{earlier.UUID: true}
	for i, want := range sent {
		for !seen[want.UUID] {
			got := Next(t, messages)
			if !seen[got.UUID] && got.UUID != want.UUID {
				t.Fatalf("a later message has overtaken message %d", i)
			}
			seen[got.UUID] = true
			got.Ack()
		}
	}
}

func (s Server) plainOutages(t *testing.T, log *livetest.LogBuffer) {
	p, direct := NewProxy(t), s.Open.Broker(t, s.URL)
	b := s.proxied(t, p)
	subscriptions := map[string]<-chan *message.Message{"plain": Subscribe(t, b, "plain"), "durable": Subscribe(t, b.Durable("stock"), "durable")}
	expectLogged := func(text string, change func()) {
		t.Helper()
		before := len(log.String())
		change()
		for topic := range subscriptions {
			line := text + `" topic=` + topic
			livetest.Eventually(t, line, func() bool { return strings.Contains(log.String()[before:], line) }, log.String)
		}
	}
	for _, outage := range []struct{ begin, end func() }{
		{func() { p.SetDown(true) }, func() { p.SetDown(false) }},
		{p.Freeze, p.Thaw},
	} {
		expectLogged("subscriber waits for the broker", outage.begin)
		expectLogged("subscriber no longer waits for the broker", outage.end)
	}
	for topic, messages := range subscriptions {
		Expect(t, messages, Send(t, direct, topic)).Ack()
	}
}
