package jetstream

import (
	"errors"
	"regexp"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/nats-io/nats.go"

	"github.com/daybook-go/daybook/eventstore/postgres/postgrestest"
	"github.com/daybook-go/daybook/integration/brokertest"
	"github.com/daybook-go/daybook/integration/internal/adaptertest"
	"github.com/daybook-go/daybook/internal/messaging/broker"
	"github.com/daybook-go/daybook/internal/messaging/delivery"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/outbox"
)

// enqueue writes n messages on the topic "orders" to the 64 partitions in turn. Every seventh has a payload of large
// bytes, and the others of small bytes.
func enqueue(t *testing.T, pool *pgxpool.Pool, n, small, large int) {
	livetest.Exec(t, pool, `
INSERT INTO daybook.outbox (first_position, last_position, partition, topic, key, id, type, content_type, headers, data)
SELECT p, p, i % 64, 'orders', 'k' || i % 64, gen_random_uuid(), 'noted', 'text/plain', '', repeat('x', CASE i % 7 WHEN 0 THEN $3::int ELSE $2::int END)::bytea
  FROM (SELECT nextval('daybook.log_position') AS p, i FROM generate_series(1, $1::int) i) x`, n, small, large)
}

func startRelay(t *testing.T, pool *pgxpool.Pool, url string, cfg delivery.Config) *delivery.Relay {
	relay, err := delivery.NewRelay(pool, livetest.Store(t, pool, pgstore.Config{}).Outbox(), defaults.Broker(t, url), cfg)
	livetest.Check(t, err)
	t.Cleanup(livetest.Start(t, relay.Run))
	return relay
}

// The subscriber takes the place of a stream that never acknowledges.
func TestRelaySendsOneMessageOfEachPartitionAtOnce(t *testing.T) {
	t.Parallel()
	s, pool := newSecuredServer(t, nil), postgrestest.New(t)
	received, err := s.conn.SubscribeSync("orders")
	livetest.Check(t, errors.Join(err, s.conn.Flush()))
	enqueue(t, pool, 128, 300, 300)
	url := s.url("app")
	if lanes := defaults.Broker(t, url).(*broker.Client).SmallMessageLanes(); lanes != 64 {
		t.Errorf("got %d lanes, want 64", lanes)
	}
	startRelay(t, pool, url, delivery.Config{})
	for partitions := (map[string]bool{}); len(partitions) < 64; {
		msg, err := received.NextMsg(livetest.Timeout)
		livetest.Check(t, err)
		if previous := msg.Header.Get(outbox.HeaderPrevious); previous != "0" {
			t.Fatalf("got the successor of message %s, which is not acknowledged", previous)
		}
		partitions[msg.Header.Get(outbox.HeaderPartition)] = true
	}
}

func TestRelayKeepsOrderThroughFaults(t *testing.T) {
	t.Parallel()
	const first, second = 1920, 128
	for _, c := range []struct {
		name, reason string
		maxBytes     int64 // a nearly full stream refuses a large message, but would accept the small one after it
		set          func(p *adaptertest.Proxy, failing bool)
	}{
		{"refusal", "maximum bytes exceeded", 1 << 20, func(*adaptertest.Proxy, bool) {}},
		{"reconnect", "reconnect: ", -1, (*adaptertest.Proxy).SetDown},
		{"timeout", "deadline exceeded|has not returned", -1, func(p *adaptertest.Proxy, failing bool) {
			if failing {
				p.Freeze()
			} else {
				p.Thaw()
			}
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			s, proxy, pool := newSecuredServer(t, nil), adaptertest.NewProxy(t), postgrestest.New(t)
			stream := &nats.StreamConfig{Name: "orders", Storage: nats.MemoryStorage, Discard: nats.DiscardNew, MaxBytes: c.maxBytes}
			_, err := s.js.AddStream(stream)
			livetest.Check(t, err)
			var seen atomic.Int64
			var failing atomic.Bool
			watcher, err := s.conn.Subscribe("orders", func(*nats.Msg) {
				if seen.Add(1) == 300 {
					c.set(proxy, true)
					failing.Store(true)
				}
			})
			livetest.Check(t, errors.Join(err, s.conn.Flush()))
			enqueue(t, pool, first, 10, 10_000)
			relay := startRelay(t, pool, securedServer{host: proxy.Address(s.host)}.url("app"), delivery.Config{})
			livetest.Eventually(t, "the fault begins", failing.Load)
			livetest.Check(t, watcher.Unsubscribe())
			enqueue(t, pool, second, 10, 10_000)
			reason, want := func() string { return relay.Health(t.Context()).Reason }, regexp.MustCompile(c.reason)
			livetest.Eventually(t, "the relay names the fault", func() bool { return want.MatchString(reason()) }, reason)

			c.set(proxy, false)
			stream.MaxBytes = -1
			_, err = s.js.UpdateStream(stream)
			livetest.Check(t, err)
			expectChains(t, s.js, first+second)
		})
	}
}

// expectChains reads the topic "orders" until it has n distinct messages. Each must be stored after its predecessor.
func expectChains(t *testing.T, js nats.JetStreamContext, n int) {
	stored, err := js.SubscribeSync("orders", nats.OrderedConsumer())
	livetest.Check(t, err)
	for seen := (map[string]bool{"0": true}); len(seen) <= n; {
		msg, err := stored.NextMsg(livetest.Timeout)
		livetest.Check(t, err)
		position, previous := msg.Header.Get(outbox.HeaderPosition), msg.Header.Get(outbox.HeaderPrevious)
		if !seen[previous] || msg.Header.Get(outbox.HeaderKind) != string(outbox.KindMessage) {
			t.Fatalf("got %s %s, want a message whose predecessor %s is stored", msg.Header.Get(outbox.HeaderKind), position, previous)
		}
		seen[position] = true
	}
}

func TestOnlyAnAcknowledgementConfirmsAMessage(t *testing.T) {
	t.Parallel()
	s := newSecuredServer(t, nil)
	b := defaults.Broker(t, s.url("app"))
	refused := &nats.APIError{ErrorCode: 10077}
	for reply, want := range map[string]error{
		`{"stream":"orders","seq":1}`:                                       nil,
		`{"stream":"error","seq":1}`:                                        nil,
		`{"seq": 1, "stream": "orders"}`:                                    nil,
		`{"error":{"code":503,"err_code":10077},"stream":"orders","seq":0}`: refused,
		`{"stream":"orders","seq":0,"error":{"code":503,"err_code":10077}}`: refused,
		`{}`:  nats.ErrInvalidJSAck,
		`+OK`: nats.ErrInvalidJSAck,
		``:    nats.ErrInvalidJSAck,
	} {
		responder, err := s.conn.Subscribe("orders", func(m *nats.Msg) { _ = m.Respond([]byte(reply)) }) // a lost reply fails the test below
		livetest.Check(t, errors.Join(err, s.conn.Flush()))
		if err := b.Publish("orders", brokertest.Message(1)); !errors.Is(err, want) {
			t.Errorf("reply %s: got %v, want %v", reply, err, want)
		}
		livetest.Check(t, responder.Unsubscribe())
	}
}
