package adaptertest

import (
	"context"
	"fmt"
	"net/url"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres/postgrestest"
	"github.com/daybook-go/daybook/integration/brokertest"
	"github.com/daybook-go/daybook/integration/internal/topictest"
	"github.com/daybook-go/daybook/internal/messaging/delivery"
	"github.com/daybook-go/daybook/internal/messaging/inboxworker"
	"github.com/daybook-go/daybook/internal/ops/letteradmin"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/deadletter"
	"github.com/daybook-go/daybook/outbox/inbox"
)

// Run checks the contract on a server without topics. The server must require the password in address, and the broker
// must reject a payload of 200,000 bytes on the topic "orders".
func Run(t *testing.T, open Open, address string) {
	for name, test := range map[string]func(*testing.T, outbox.Broker){
		"every subscriber gets every new message": fanOut,
		"durables get earlier messages":           lateDurables,
		"unacknowledged messages return":          redelivery,
		"concurrent first use":                    concurrentFirstUse,
		"close":                                   closeWhileDelivering,
		"the overview's App":                      publishFromApp,
		"relay and inboxes":                       relayAndInboxes,
		"topic names":                             func(t *testing.T, b outbox.Broker) { topictest.Run(t, b, b) },
	} {
		t.Run(name, func(t *testing.T) { test(t, open.Broker(t, address)) })
	}
	t.Run("low rate", func(t *testing.T) { lowRate(t, open, address) })
	t.Run("errors hide the password", func(t *testing.T) { hidesPassword(t, open, address) })
}

func fanOut(t *testing.T, b outbox.Broker) {
	Send(t, b, "fanout")
	first, second := Subscribe(t, b, "fanout"), Subscribe(t, b, "fanout")
	for range 3 {
		for _, msg := range []*message.Message{Send(t, b, "fanout"), Send(t, b, "fanout")} {
			Expect(t, first, msg).Ack()
			Expect(t, second, msg).Ack()
		}
	}
}

func lateDurables(t *testing.T, b outbox.Broker) {
	var sent []*message.Message
	for range 150 { // more than one prefetch
		sent = append(sent, Send(t, b, "early"))
	}
	for _, name := range []string{"stock", "billing.eu @v2"} {
		s := b.Durable(name)
		messages := Subscribe(t, s, "early")
		sent = append(sent, Send(t, b, "early"))
		for _, msg := range sent {
			Expect(t, messages, msg).Ack()
		}
		check(t, s.Close())
	}
	Send(t, b, "early")
	select {
	case got := <-Subscribe(t, b.Durable("stock"), "early"):
		if got == nil || got.UUID == sent[0].UUID { // the last acknowledgements may be lost
			t.Errorf("the durable did not resume: received %+v", got)
		}
	case <-time.After(livetest.Timeout):
		t.Error("the durable did not resume")
	}
}

func redelivery(t *testing.T, b outbox.Broker) {
	msg, replica := Send(t, b, "again"), b.Durable("stock")
	messages := Subscribe(t, replica, "again")
	Expect(t, messages, msg).Nack()
	Expect(t, messages, msg)
	check(t, replica.Close())
	Expect(t, Subscribe(t, b.Durable("stock"), "again"), msg).Ack()
}

func concurrentFirstUse(t *testing.T, b outbox.Broker) {
	var g errgroup.Group
	for range 12 {
		g.Go(func() error { return b.Publish("new", brokertest.Message(1)) })
	}
	check(t, g.Wait())
}

func closeWhileDelivering(t *testing.T, b outbox.Broker) {
	unread, unacked := Subscribe(t, b, "close"), Subscribe(t, b.Durable("stock"), "close")
	Expect(t, unacked, Send(t, b, "close"))
	check(t, b.Close())
	if <-unread != nil || <-unacked != nil {
		t.Error("a message arrived after Close")
	}
	brokertest.Refused(t, b, "close", brokertest.Message(1), "closed", b.Classify, eventstore.Environment)
	if _, err := b.Durable("stock").Subscribe(t.Context(), "close"); err == nil {
		t.Error("subscribed after Close")
	}
}

func hidesPassword(t *testing.T, open Open, address string) {
	u, err := url.Parse(address)
	check(t, err)
	with := func(password, host string) string {
		return fmt.Sprintf("%s://%s:%s@%s%s", u.Scheme, u.User.Username(), password, host, u.Path)
	}
	hidden := func(err error) {
		t.Helper()
		if err == nil || strings.Contains(fmt.Sprintf("%+v", err), "hunter") {
			t.Errorf("got %v, want an error without the password", err)
		}
	}
	for _, malformed := range []string{with("hunter%zz", u.Host), with("hunter/2", u.Host), with("hunter", "127.0.0.1:port"), "x" + with("hunter", u.Host)} {
		_, err := open(malformed)
		hidden(err)
	}
	for _, host := range []string{u.Host, brokertest.FreeAddress(t)} {
		b := open.Broker(t, with("hunter", host))
		hidden(fmt.Errorf("%+v", b))
		err := b.Publish("orders", brokertest.Message(1))
		hidden(err)
		if kind := b.Classify(err); kind != eventstore.Environment {
			t.Errorf("%v is %s", err, kind)
		}
	}
}

// relayAndInboxes passes one broker to a relay and, once that has published, to three inboxes with two replicas each.
func relayAndInboxes(t *testing.T, b outbox.Broker) {
	pool := postgrestest.New(t)
	store, err := pgstore.New(t.Context(), pool, pgstore.Config{})
	check(t, err)
	t.Cleanup(store.Close)
	enqueue := func(key, data string) {
		check(t, pgx.BeginFunc(t.Context(), pool, func(tx pgx.Tx) error {
			return outbox.Enqueue(t.Context(), tx, outbox.Message{Topic: "orders", Key: key, Type: "noted", Data: []byte(data)})
		}))
		store.Wake()
	}
	enqueue("Café 1", "a")
	enqueue("Café 1", "b")
	enqueue("large", strings.Repeat("x", 200_000))
	// Without the broker's classifier, the large message would wait for retries instead of being parked.
	relay, err := delivery.NewRelay(pool, store.Outbox(), b, delivery.Config{RetryBase: time.Hour, RetryCap: time.Hour})
	check(t, err)
	defer livetest.Start(t, relay.Run)()
	letters, err := letteradmin.New(pool, deadletter.Config{})
	check(t, err)
	livetest.Eventually(t, "the large message is parked", func() bool {
		page, err := letters.List(t.Context(), deadletter.Filter{State: deadletter.Parked})
		check(t, err)
		return len(page.Letters) == 1 && page.Letters[0].Sequence == "large"
	})

	want := "ab"
	for _, cfg := range []inbox.Config{{Name: "stock"}, {Name: "billing", Subscriptions: 2}, {Name: "stock", Version: 2}} {
		cfg.Topic = "orders"
		own := postgrestest.New(t)
		livetest.Exec(t, own, "CREATE TABLE seen AS SELECT '' AS data")
		for range 2 { // the second replica takes over from the first
			in, err := inboxworker.New(own, b, cfg, func(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
				_, err := tx.Exec(ctx, "UPDATE seen SET data = data || $1 WHERE $2 = 'Café 1'", string(m.Data), m.PartitionKey)
				return err
			})
			check(t, err)
			next := strconv.Itoa(len(want))
			want += next
			enqueue("Café 1", next)
			stop := livetest.Start(t, in.Run)
			seen := func() string { return livetest.QueryValue[string](t, own, "SELECT data FROM seen") }
			livetest.Eventually(t, cfg.Name+" processes "+want, func() bool { return seen() == want }, seen)
			stop()
		}
	}
}
