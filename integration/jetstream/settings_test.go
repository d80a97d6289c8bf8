package jetstream

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/nats-io/nats.go"
	"golang.org/x/sync/errgroup"

	"github.com/daybook-go/daybook/integration/brokertest"
	"github.com/daybook-go/daybook/integration/internal/adaptertest"
	"github.com/daybook-go/daybook/internal/messaging/broker"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

func TestStreamSettings(t *testing.T) {
	t.Parallel()
	s := newSecuredServer(t, nil)
	b := defaults.Broker(t, s.url("app"))
	for i, c := range []struct {
		cfg     nats.StreamConfig
		finding string
		refused bool
	}{
		{cfg: nats.StreamConfig{MaxAge: 24 * time.Hour}},
		{cfg: nats.StreamConfig{MaxMsgs: 10, MaxBytes: 1 << 20, Discard: nats.DiscardNew}},
		{cfg: nats.StreamConfig{MaxMsgsPerSubject: 10, Discard: nats.DiscardNew, DiscardNewPerSubject: true}},
		{nats.StreamConfig{MaxMsgsPerSubject: 1}, "MaxMsgsPerSubject 1", true},
		{nats.StreamConfig{MaxMsgsPerSubject: 1, Discard: nats.DiscardNew}, "MaxMsgsPerSubject 1", true},
		{nats.StreamConfig{MaxMsgs: 10}, "MaxMsgs 10", true},
		{nats.StreamConfig{MaxMsgs: 100_000}, "MaxMsgs 100000", false},
		{nats.StreamConfig{MaxBytes: 1 << 20}, "MaxBytes", false},
		{nats.StreamConfig{MaxAge: time.Hour}, "MaxAge", false},
		{nats.StreamConfig{Retention: nats.InterestPolicy}, "Retention", false},
		{nats.StreamConfig{Storage: nats.MemoryStorage}, "Storage", false},
	} {
		topic := fmt.Sprint("topic", i)
		t.Run(topic, func(t *testing.T) {
			c.cfg.Name, c.cfg.Subjects = strings.ToUpper(topic), []string{topic}
			_, err := s.js.AddStream(&c.cfg)
			livetest.Check(t, err)
			adaptertest.ExpectSetting(t, b, topic, c.finding, c.refused)
		})
	}
}

// provision creates a stream and its durable "stock", as an administrator does.
func (s securedServer) provision(t *testing.T, topic string, cfg nats.ConsumerConfig) {
	_, err := s.js.AddStream(&nats.StreamConfig{Name: topic})
	livetest.Check(t, err)
	cfg.Durable, cfg.AckPolicy = "stock", nats.AckExplicitPolicy
	_, err = s.js.AddConsumer(topic, &cfg)
	livetest.Check(t, err)
}

func TestExistingDurables(t *testing.T) {
	t.Parallel()
	read := []string{"$JS.API.CONSUMER.INFO.*.stock", "$JS.API.CONSUMER.MSG.NEXT.*.stock", "$JS.ACK.>"}
	s := newSecuredServer(t, map[string][]string{"blind": read, "reader": append(read, "$JS.API.STREAM.INFO.*")})
	t.Run("a delivery limit is removed", func(t *testing.T) {
		t.Parallel()
		s.provision(t, "limited", nats.ConsumerConfig{MaxDeliver: 3})
		adaptertest.Outage(t, defaults.Broker(t, s.url("app")), "limited", "stock", 0)
	})
	t.Run("a delivery limit that cannot be removed is refused", func(t *testing.T) {
		t.Parallel()
		s.provision(t, "fixed", nats.ConsumerConfig{MaxDeliver: 3})
		if _, err := defaults.Broker(t, s.url("reader")).Durable("stock").Subscribe(t.Context(), "fixed"); err == nil || !strings.Contains(err.Error(), "MaxDeliver 3") {
			t.Errorf("Subscribe returned %v, want an error that names MaxDeliver", err)
		}
	})
	for _, user := range []string{"reader", "blind"} {
		t.Run(user, func(t *testing.T) {
			t.Parallel()
			s.provision(t, user, nats.ConsumerConfig{})
			msg := adaptertest.Send(t, defaults.Broker(t, s.url("app")), user)
			adaptertest.Expect(t, adaptertest.Subscribe(t, defaults.Broker(t, s.url(user)).Durable("stock"), user), msg).Ack()
			adaptertest.ExpectFinding(t, defaults.Broker(t, s.url(user)), user, map[string]string{"blind": "broker-settings-unknown"}[user])
		})
	}
}

// The prefetched messages wait for longer than AckWait.
func TestSlowSubscriberReceivesEachMessageOnce(t *testing.T) {
	t.Parallel()
	b := defaults.Broker(t, newSecuredServer(t, nil).url("app"))
	var sent []*message.Message
	for range 60 {
		sent = append(sent, adaptertest.Send(t, b, "slow"))
	}
	messages := adaptertest.Subscribe(t, b.Durable("stock"), "slow")
	for i, msg := range sent {
		got := adaptertest.Expect(t, messages, msg)
		if i < 26 {
			time.Sleep(500 * time.Millisecond) // simulates a slow handler
		}
		got.Ack()
	}
	adaptertest.Expect(t, messages, adaptertest.Send(t, b, "slow")).Ack()
}

// Heartbeats and a full prefetch arrive while the subscriber is busy.
func TestBusySubscriberMissesNothing(t *testing.T) {
	t.Parallel()
	b := defaults.Broker(t, newSecuredServer(t, nil).url("app"))
	messages := adaptertest.Subscribe(t, b, "busy")
	first := adaptertest.Expect(t, messages, adaptertest.Send(t, b, "busy"))
	time.Sleep(3500 * time.Millisecond) // simulates a busy handler
	var sent []*message.Message
	for range 1200 {
		sent = append(sent, adaptertest.Send(t, b, "busy"))
	}
	first.Ack()
	for _, msg := range sent {
		adaptertest.Expect(t, messages, msg).Ack()
	}
}

func TestPublishEndsWhenTheSocketIsFull(t *testing.T) {
	t.Parallel()
	s, p := newSecuredServer(t, nil), adaptertest.NewProxy(t)
	b := defaults.Broker(t, securedServer{host: p.Address(s.host)}.url("app"))
	adaptertest.Send(t, b, "full")
	p.Freeze()
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	start := time.Now()
	var g errgroup.Group
	for range 40 { // more than the socket's buffers
		msg := brokertest.Message(1_000_000)
		msg.SetContext(ctx)
		g.Go(func() error { return b.Publish("full", msg) })
	}
	if err := g.Wait(); err == nil || time.Since(start) >= broker.Timeout {
		t.Errorf("Publish returned %v after %v, want an error before the adapter's own timeout", err, time.Since(start))
	}
	p.Thaw()
	livetest.Eventually(t, "publishing works again", func() bool { return b.Publish("full", brokertest.Message(1)) == nil })
}
