package inboxworker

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
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/protocol"
	relays "github.com/daybook-go/daybook/internal/messaging/delivery"
	"github.com/daybook-go/daybook/internal/ops/letteradmin"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/deadletter"
)

var errTooLarge = errors.New("the message exceeds the broker's size limit")

// rejectingPublisher rejects chosen payloads, and records the attempts and accepted messages.
type rejectingPublisher struct {
	message.Publisher
	mu       sync.Mutex
	rejected []string
	tried    map[string]int
	accepted []string // the kind and payload of each accepted message with the key "bad"
}

func (c *rejectingPublisher) Publish(topic string, messages ...*message.Message) error {
	for _, m := range messages {
		if err := c.check(m); err != nil {
			return err
		}
		if err := c.Publisher.Publish(topic, m); err != nil {
			return err
		}
	}
	return nil
}

func (c *rejectingPublisher) check(m *message.Message) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	kind := m.Metadata[outbox.HeaderKind]
	if payload := string(m.Payload); kind == "message" {
		c.tried[payload]++
		if slices.Contains(c.rejected, payload) {
			return errTooLarge
		}
	}
	if m.Metadata[outbox.HeaderPartitionKey] == "bad" {
		c.accepted = append(c.accepted, kind+" "+string(m.Payload))
	}
	return nil
}

func (c *rejectingPublisher) reject(payloads ...string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.rejected = payloads
}

func (c *rejectingPublisher) attempts(payload string) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.tried[payload]
}

// shop is the publishing service. It has a relay, and a store in a separate database.
type shop struct {
	*fixture
	store    *pgstore.Store
	shopPool *pgxpool.Pool
	letters  *deadletter.Letters
	broker   *rejectingPublisher
}

func newShop(t *testing.T, fx *fixture, publisher message.Publisher) *shop {
	t.Helper()
	pool := livetest.RuntimeRole(t, pgtest.New(t), "")
	store := livetest.Store(t, pool, pgstore.Config{})
	letters, err := letteradmin.New(pool, deadletter.Config{})
	if err != nil {
		t.Fatal(err)
	}
	return &shop{fx, store, pool, letters, &rejectingPublisher{Publisher: publisher, tried: map[string]int{}}}
}

func (s *shop) relay() *relays.Relay {
	s.t.Helper()
	relay, err := relays.NewRelay(s.shopPool, s.store.Outbox(), s.broker, relays.Config{
		HeadTopics: []string{topic}, Classify: func(error) eventstore.FailureKind { return eventstore.Permanent },
	})
	if err != nil {
		s.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- relay.Run(ctx) }()
	s.t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			s.t.Errorf("the relay's Run: %v", err)
		}
	})
	return relay
}

// publish enqueues the messages numbered from to to for each key, interleaved: "bad 1", "good 1", "bad 2" and so on.
func (s *shop) publish(from, to int, keys ...string) {
	s.t.Helper()
	var all []outbox.Message
	for n := from; n <= to; n++ {
		for _, key := range keys {
			all = append(all, outbox.Message{Topic: topic, Key: key, Type: "order.noted", Data: fmt.Appendf(nil, "%s %d", key, n)})
		}
	}
	err := pgx.BeginFunc(context.Background(), s.shopPool, func(tx pgx.Tx) error { return outbox.Enqueue(context.Background(), tx, all...) })
	if err != nil {
		s.t.Fatal(err)
	}
	s.store.Wake()
}

// wantApplied waits until the inbox has applied the numbered messages of a key, and checks their order.
func (s *shop) wantApplied(key string, numbers ...int) {
	s.t.Helper()
	var want []string
	for _, n := range numbers {
		want = append(want, fmt.Sprint(key, " ", n))
	}
	var got []string
	s.eventually(fmt.Sprintf("%s is applied", want), func() bool {
		got = queryValue[[]string](s.fixture, "SELECT coalesce(array_agg(data ORDER BY n), '{}') FROM applied WHERE key = $1", key)
		return len(got) >= len(want)
	})
	if !slices.Equal(got, want) {
		s.t.Errorf("key %s: applied %v, want %v", key, got, want)
	}
}

func (s *shop) countBlocked(state string) (n int) {
	s.t.Helper()
	const sql = "SELECT count(*)::int FROM daybook.parked WHERE consumer = 'outbox-relay' AND ($1 = '' OR state = $1)"
	if err := s.shopPool.QueryRow(context.Background(), sql, state).Scan(&n); err != nil {
		s.t.Fatal(err)
	}
	return n
}

// waitForDeadLetter returns the relay's only parked dead letter.
func (s *shop) waitForDeadLetter() deadletter.Letter {
	s.t.Helper()
	var page deadletter.Page
	s.eventually("the relay has a parked dead letter", func() bool {
		var err error
		page, err = s.letters.List(context.Background(), deadletter.Filter{Consumer: "outbox-relay", State: deadletter.Parked})
		return err == nil && len(page.Letters) == 1
	})
	return page.Letters[0]
}

func (s *shop) redrive(l deadletter.Letter) {
	s.t.Helper()
	plan, err := s.letters.Redrive(context.Background(), deadletter.One(l.ID), deadletter.Options{Actor: "ann", Reason: "fixed"})
	if err != nil {
		s.t.Fatal(err)
	}
	s.eventually("the plan has ended", func() bool {
		p, err := s.letters.Plan(context.Background(), plan.ID)
		return err == nil && !p.Running()
	})
}

// The broker rejects one message on its way from a real relay to an inbox. Its key is blocked, even across a restart of
// the inbox, while other keys of the partition continue. A rejected redrive changes nothing, and a successful one
// delivers the key's messages in order. A discarded message never arrives, but the later ones do. No message takes
// effect twice. The relay, inbox and operator use database roles that cannot create tables.
func TestRejectedMessageFromRelayToInbox(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newFixture(t)
	channel := gochannel.NewGoChannel(gochannel.Config{BlockPublishUntilSubscriberAck: true}, nil)
	t.Cleanup(func() {
		if err := channel.Close(); err != nil {
			t.Error(err)
		}
	})
	s := newShop(t, fx, channel)
	service := livetest.RuntimeRole(t, fx.pool, "", "GRANT INSERT ON applied")
	var inboxes []*Inbox
	open := func() (stop func()) {
		cfg := fx.config()
		cfg.Partitions = 64
		cfg.Lease = 20 * time.Second // an inbox without its lease unsubscribes, and the channel then drops the messages
		in, err := New(service, channel, cfg, recordMessage)
		if err != nil {
			t.Fatal(err)
		}
		inboxes = append(inboxes, in)
		stop = fx.start(in)
		fx.eventually("the inbox has subscribed", func() bool { return in.Lag().Subscribed })
		return stop
	}
	stop := open()
	good := ""
	for i := 0; good == ""; i++ { // find another key in the same partition
		if key := fmt.Sprint("good-", i); protocol.PartitionOf(key, 64) == protocol.PartitionOf("bad", 64) {
			good = key
		}
	}
	s.broker.reject("bad 2")
	s.publish(1, 3, "bad", good)
	relay := s.relay()

	s.wantApplied(good, 1, 2, 3)
	s.wantApplied("bad", 1)
	if l := s.waitForDeadLetter(); l.Sequence != "bad" || l.Topic != topic || l.Attempts != 1 {
		t.Errorf("got dead letter %+v, want key bad after 1 attempt", l)
	}
	s.eventually("the relay is degraded with 1 parked key", func() bool {
		h := relay.Health(t.Context())
		return h.Ready && h.State == "degraded" && strings.Contains(h.Reason, "1 partition keys are blocked") && strings.Contains(h.Reason, "1 parked")
	})
	s.publish(4, 4, "bad", good)
	s.wantApplied(good, 1, 2, 3, 4)
	s.eventually("the inbox has three placeholders", func() bool { return fx.countPlaceholders() == 3 })
	s.eventually("the inbox is degraded with 1 draining key", func() bool {
		h := inboxes[0].Health(t.Context())
		return h.Ready && h.State == "degraded" && strings.Contains(h.Reason, "1 drain")
	})

	s.redrive(s.waitForDeadLetter()) // still rejected, so it is parked again after one attempt
	if l := s.waitForDeadLetter(); s.broker.attempts("bad 2") != 2 || l.Sequence != "bad" {
		t.Errorf("got %d attempts and dead letter %+v, want 2 attempts and key bad", s.broker.attempts("bad 2"), l)
	}
	s.wantApplied("bad", 1)
	stop()
	stop = open() // a new worker loads the placeholders
	s.broker.reject("bad 6")
	s.redrive(s.waitForDeadLetter())
	s.wantApplied("bad", 1, 2, 3, 4)
	s.eventually("the key is released", func() bool { return s.countBlocked("") == 0 && fx.countPlaceholders() == 0 })

	s.publish(5, 8, "bad", good)
	s.wantApplied(good, 1, 2, 3, 4, 5, 6, 7, 8)
	s.wantApplied("bad", 1, 2, 3, 4, 5)
	s.eventually("the inbox has three placeholders", func() bool { return fx.countPlaceholders() == 3 })
	if _, err := s.letters.Discard(t.Context(), deadletter.One(s.waitForDeadLetter().ID), deadletter.Options{Actor: "ann", Reason: "a test order"}); err != nil {
		t.Fatal(err)
	}
	s.wantApplied("bad", 1, 2, 3, 4, 5, 7, 8)
	s.eventually("the key is released", func() bool { return s.countBlocked("") == 0 && fx.countPlaceholders() == 0 })
	s.eventually("the relay is healthy", func() bool { return relay.Health(t.Context()).State == "running" })
	s.publish(9, 9, "bad", good) // both keys work normally again
	s.wantApplied("bad", 1, 2, 3, 4, 5, 7, 8, 9)
	s.wantApplied(good, 1, 2, 3, 4, 5, 6, 7, 8, 9)
	if n := queryValue[int](fx, "SELECT (SELECT count(*) FROM daybook.parked) + (SELECT count(*) FROM daybook.letters) + (SELECT count(*) FROM daybook.held)"); n != 0 {
		t.Errorf("%d rows are left over: %s", n, fx.dump())
	}
	stop()

	// The relay published a marker in place of each blocked message, and another before each redriven message.
	markers, messages := 0, 0
	for _, took := range s.broker.accepted {
		switch {
		case took == "skip ":
			markers++
		case took == "message bad 2", took == "message bad 3", took == "message bad 4", took == "message bad 7", took == "message bad 8":
			messages++
		case took == "message bad 6":
			t.Error("the discarded message was published")
		}
	}
	if messages != 5 || markers < 2*3+messages {
		t.Errorf("got %d redriven messages and %d markers, want 5 and at least 11: %v", messages, markers, s.broker.accepted)
	}
}
