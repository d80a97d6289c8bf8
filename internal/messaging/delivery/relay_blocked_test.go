package delivery

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/ops/letteradmin"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/deadletter"
)

var errTooLarge = errors.New("the message exceeds the broker's size limit")

// rejectingBroker is a recording broker that rejects selected messages.
type rejectingBroker struct {
	recordingBroker
	mu     sync.Mutex
	reject func(outbox.Received) error
	tried  int // attempts to publish a message, including rejected ones
}

func newRejectingBroker(reject func(outbox.Received) error) *rejectingBroker {
	p := &rejectingBroker{reject: reject}
	p.before = func(_ string, got outbox.Received) error {
		p.mu.Lock()
		defer p.mu.Unlock()
		if got.Kind.IsMessage() {
			p.tried++
		}
		return p.reject(got)
	}
	return p
}

// acceptAll makes the broker accept all further messages.
func (p *rejectingBroker) acceptAll() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.reject = func(outbox.Received) error { return nil }
}

func (p *rejectingBroker) attempts() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.tried
}

// payloads returns the payloads that a plain subscriber receives for a key. Redriven payloads have the suffix " again".
func (p *rejectingBroker) payloads(key string) (all []string) {
	for _, g := range p.all() {
		switch {
		case g.PartitionKey != key:
		case g.Kind.IsMessage() && g.Redriven:
			all = append(all, g.payload+" again")
		case g.Kind.IsMessage():
			all = append(all, g.payload)
		}
	}
	return all
}

// enqueue writes messages of one key with their numbers as payload, in one transaction.
func (w *relayFixture) enqueue(topic, key string, from, to int) {
	w.t.Helper()
	var messages []outbox.Message
	for i := from; i <= to; i++ {
		messages = append(messages, outbox.Message{Topic: topic, Key: key, Type: "test.sent", ContentType: "text/plain", Data: fmt.Append(nil, i)})
	}
	err := pgx.BeginFunc(context.Background(), w.pool, func(tx pgx.Tx) error { return outbox.Enqueue(context.Background(), tx, messages...) })
	if err != nil {
		w.t.Fatal(err)
	}
}

func (w *relayFixture) blockedKeys(state string) int {
	w.t.Helper()
	return relayQuery[int](w, "SELECT count(*)::int FROM daybook.parked WHERE consumer = 'outbox-relay' AND ($1 = '' OR state = $1)", state)
}

func (w *relayFixture) deadLetters() *deadletter.Letters {
	w.t.Helper()
	l, err := letteradmin.New(w.pool, deadletter.Config{})
	if err != nil {
		w.t.Fatal(err)
	}
	return l
}

func (w *relayFixture) redrive(topic, key string) {
	w.t.Helper()
	_, err := w.deadLetters().Redrive(context.Background(), deadletter.Sequence(relayName, 0, topic, key), deadletter.Options{Actor: "ada", Reason: "fixed"})
	if err != nil {
		w.t.Fatal(err)
	}
}

func permanent(error) eventstore.FailureKind { return eventstore.Permanent }

func rejectPayload(key, payload string) func(outbox.Received) error {
	return func(got outbox.Received) error {
		if got.PartitionKey == key && string(got.Data) == payload {
			return errTooLarge
		}
		return nil
	}
}

func checkEqual(t *testing.T, what string, got, want []string) {
	t.Helper()
	if !slices.Equal(got, want) {
		t.Errorf("%s: got %v, want %v", what, got, want)
	}
}

// keysIn returns n keys that belong to one partition.
func keysIn(partition, partitions, n int) (keys []string) {
	for i := 0; len(keys) < n; i++ {
		if key := fmt.Sprint("key-", i); protocol.PartitionOf(key, partitions) == partition {
			keys = append(keys, key)
		}
	}
	return keys
}

// The oldest of ten messages has a topic that the broker does not know. It becomes a dead letter, and the other nine
// arrive. This holds for one or several partitions, with or without a classifier.
func TestRelayBlocksMessageOfUnknownTopic(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newRelayFixture(t) // the cases run in sequence, each with its own unknown topic
	known := map[string]bool{}
	for n, c := range []struct {
		name     string
		keys     func(i int) string
		classify eventstore.Classifier
	}{
		{"one key", func(int) string { return "a" }, nil},
		{"several keys", func(i int) string { return fmt.Sprint("key-", i) }, nil},
		{"one key, classified", func(int) string { return "a" }, permanent},
		{"several keys, classified", func(i int) string { return fmt.Sprint("key-", i) }, permanent},
	} {
		unknown := fmt.Sprint("unknown-", n)
		b := newRejectingBroker(func(got outbox.Received) error {
			if strings.HasPrefix(got.Topic, "unknown") {
				return errors.New("no such topic: " + got.Topic)
			}
			return nil
		})
		for i := range 10 {
			topic := "known"
			if i == 0 {
				topic = unknown
			}
			w.enqueue(topic, c.keys(i), i, i)
		}
		stop := w.start(w.relay(b, Config{Classify: c.classify}))
		w.waitPublished()
		stop()
		if n := len(b.messages()); n != 9 {
			t.Errorf("%s: %d arrived, want 9", c.name, n)
		}
		page, err := w.deadLetters().List(t.Context(), deadletter.Filter{Consumer: relayName})
		if err != nil || len(page.Letters) != n+1 || w.blockedKeys("") != n+1 {
			t.Fatalf("%s: got %d dead letters, %v", c.name, len(page.Letters), err)
		}
		for _, l := range page.Letters {
			if !known[l.Topic] && (l.Topic != unknown || l.Sequence != c.keys(0) || !strings.Contains(l.Error, "no such topic: "+unknown)) {
				t.Errorf("%s: unexpected dead letter %+v", c.name, l)
			}
		}
		known[unknown] = true
	}
}

// The broker is down for 30 minutes while 1,000 messages wait. All are delivered afterwards, and none becomes a dead
// letter.
func TestRelaySurvivesLongOutage(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newRelayFixture(t)
	var down atomic.Bool
	down.Store(true)
	b := newRejectingBroker(func(outbox.Received) error {
		if down.Load() {
			return errors.New("connection refused")
		}
		return nil
	})
	var minutes atomic.Int64
	start := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	for i := range 20 {
		w.enqueue([]string{"t", "u"}[i%2], fmt.Sprint("key-", i), 1, 50)
	}
	r := w.relay(b, Config{Clock: func() time.Time { return start.Add(time.Duration(minutes.Load()) * time.Minute) }})
	w.start(r)
	for range 30 {
		tried := b.attempts()
		livetest.Eventually(t, "the relay probes", func() bool { return b.attempts() > tried })
		minutes.Add(1)
	}
	if h := r.Health(t.Context()); h.Ready || !strings.Contains(h.Reason, "connection refused") {
		t.Errorf("got health %+v, want not ready with the broker's error", h)
	}
	// Each of the four segments retries only one message at a time.
	if n := b.attempts(); n > 1000 {
		t.Errorf("got %d attempts during the outage, want at most 1000", n)
	}
	down.Store(false)
	w.waitPublished()
	if n := checkChains(t, b.all()); n != 1000 {
		t.Errorf("%d messages arrived, want 1000", n)
	}
	if n := relayQuery[int](w, "SELECT count(*)::int FROM daybook.letters"); n != 0 || w.blockedKeys("") != 0 {
		t.Errorf("got %d dead letters, want none and no blocked key", n)
	}
}

// The broker rejects one message. Plain subscribers receive the other keys of its partition at once. After a redrive
// they receive the blocked key's messages in order, and the key continues normally.
func TestRelayRedrivesInOrder(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newRelayFixture(t)
	keys := keysIn(3, 64, 3)
	b := newRejectingBroker(rejectPayload(keys[0], "2"))
	for i := 1; i <= 5; i++ {
		for _, key := range keys {
			w.enqueue("t", key, i, i)
		}
	}
	w.start(w.relay(b, Config{Classify: permanent}))
	w.waitPublished()
	checkEqual(t, "the rejected key", b.payloads(keys[0]), []string{"1"})
	for _, key := range keys[1:] {
		checkEqual(t, "another key", b.payloads(key), []string{"1", "2", "3", "4", "5"})
	}
	if n := checkChains(t, b.all()); n != 15 {
		t.Errorf("got %d chained messages and markers, want 15", n)
	}
	if w.blockedKeys("parked") != 1 {
		t.Fatal("the key is not parked")
	}
	b.acceptAll()
	w.redrive("t", keys[0])
	livetest.Eventually(t, "the key is released", func() bool { return w.blockedKeys("") == 0 })
	w.enqueue("t", keys[0], 6, 7)
	w.waitPublished()
	checkEqual(t, "the rejected key", b.payloads(keys[0]), []string{"1", "2 again", "3 again", "4 again", "5 again", "6", "7"})
	// A redriven message has the same predecessor as its skip marker.
	place := map[eventstore.Position]eventstore.Position{}
	for _, g := range b.all() {
		if g.Kind == outbox.KindHead {
			continue
		}
		if previous, again := place[g.Position]; again && previous != g.Previous {
			t.Errorf("%s at %s has predecessor %s, want %s", g.Kind, g.Position, g.Previous, previous)
		}
		place[g.Position] = g.Previous
	}
	page, err := w.deadLetters().List(t.Context(), deadletter.Filter{Consumer: relayName, State: deadletter.Applied})
	if err != nil || len(page.Letters) != 1 {
		t.Errorf("got %d applied dead letters, %v; want 1", len(page.Letters), err)
	}
	w.checkSubscription(b.all(), 17, rand.Uint64())
}

// After a transient rejection, the key is blocked and the message is retried until its attempts are used up.
func TestRelayRetriesRejectedMessage(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newRelayFixture(t)
	keys := keysIn(5, 64, 2)
	b := newRejectingBroker(rejectPayload(keys[0], "2"))
	w.enqueue("t", keys[0], 1, 3)
	w.enqueue("t", keys[1], 1, 3)
	var seconds atomic.Int64
	start := time.Now()
	w.start(w.relay(b, Config{Attempts: 3, Clock: func() time.Time { return start.Add(time.Duration(seconds.Load()) * time.Second) }}))
	w.waitPublished()
	checkEqual(t, "another key", b.payloads(keys[1]), []string{"1", "2", "3"})
	if w.blockedKeys("retrying") != 1 {
		t.Fatal("the key is not in state retrying")
	}
	attempts := func() int { return relayQuery[int](w, "SELECT attempts FROM daybook.letters") }
	for n := 2; n <= 3; n++ {
		seconds.Add(60)
		livetest.Eventually(t, "the message is retried", func() bool { return attempts() == n })
	}
	if w.blockedKeys("parked") != 1 {
		t.Error("the key is not parked after the last attempt")
	}
	b.acceptAll()
	seconds.Add(3600)
	w.redrive("t", keys[0])
	livetest.Eventually(t, "the key is released", func() bool { return w.blockedKeys("") == 0 })
	checkEqual(t, "the key", b.payloads(keys[0]), []string{"1", "2 again", "3 again"})
}

// A discarded message is announced with a marker, and the messages queued after it are published.
func TestRelayAnnouncesDiscards(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newRelayFixture(t)
	b := newRejectingBroker(rejectPayload("a", "2"))
	w.start(w.relay(b, Config{Classify: permanent}))
	discard := func() {
		t.Helper()
		w.waitPublished()
		livetest.Eventually(t, "the key is parked", func() bool { return w.blockedKeys("parked") == 1 })
		_, err := w.deadLetters().Discard(t.Context(), deadletter.Sequence(relayName, 0, "t", "a"), deadletter.Options{Actor: "ada", Reason: "of no use"})
		if err != nil {
			t.Fatal(err)
		}
		livetest.Eventually(t, "the key is released", func() bool { return w.blockedKeys("") == 0 })
	}
	w.enqueue("t", "a", 1, 4)
	discard()
	w.enqueue("t", "a", 2, 2) // nothing is behind it
	discard()
	w.enqueue("t", "a", 5, 5)
	w.waitPublished()
	checkEqual(t, "the key", b.payloads("a"), []string{"1", "3 again", "4 again", "5"})
	var discarded []string
	for _, g := range b.all() {
		if g.Kind == outbox.KindSkip && g.Redriven {
			discarded = append(discarded, g.Position.String())
		}
	}
	if len(discarded) != 2 {
		t.Errorf("got discard markers at %v, want 2", discarded)
	}
}

// The relay loses its lease after publishing a skip marker, but before the commit. The next owner publishes the message
// or the marker again, and a subscription applies everything once.
func TestRelayFencedAfterSkipMarker(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for _, fixed := range []bool{false, true} {
		t.Run(fmt.Sprint("broker recovers ", fixed), func(t *testing.T) {
			t.Parallel()
			w := newRelayFixture(t)
			keys := keysIn(7, 64, 2)
			b := newRejectingBroker(rejectPayload(keys[0], "2"))
			w.enqueue("t", keys[0], 1, 3)
			w.enqueue("t", keys[1], 1, 3)
			var once sync.Once
			cfg := Config{Classify: permanent, probe: func(place string) {
				if place == probePublished {
					once.Do(func() {
						w.exec("UPDATE daybook.segments SET epoch = epoch + 1, owner = '', expires_at = '-infinity' WHERE consumer = 'outbox-relay'")
						if fixed {
							b.acceptAll()
						}
					})
				}
			}}
			w.start(w.relay(b, cfg))
			w.waitPublished()
			if got, want := w.blockedKeys(""), map[bool]int{false: 1, true: 0}[fixed]; got != want {
				t.Errorf("got %d blocked keys, want %d", got, want)
			}
			if !fixed {
				b.acceptAll()
				w.redrive("t", keys[0])
				livetest.Eventually(t, "the key is released", func() bool { return w.blockedKeys("") == 0 })
			}
			w.checkSubscription(b.all(), 6, rand.Uint64())
		})
	}
}

// checkSubscription replays the published messages to a subscription, with losses, duplicates and reordering. It checks that the
// subscription delivers the n messages of topic "t" once each, in order per partition.
func (w *relayFixture) checkSubscription(sent []record, n int, seed uint64) {
	w.t.Helper()
	var raw []*message.Message
	for _, g := range sent {
		m := message.NewMessage(g.id, []byte(g.payload))
		m.Metadata = g.headers
		raw = append(raw, m)
	}
	t := w.t.(*testing.T)
	rows, err := w.store.Outbox().ReadPage(t.Context(), protocol.OutboxQuery{Topic: "t", Partition: protocol.AllPartitions, Limit: 10 * n})
	if err != nil || len(rows.Messages) != n {
		t.Fatalf("%d messages are stored, want %d: %v", len(rows.Messages), n, err)
	}
	fake := newFakeBroker()
	s, err := NewSubscription(w.store.Outbox(), fake, SubscriptionConfig{Topic: "t", Group: "tests"})
	if err != nil {
		t.Fatal(err)
	}
	random := rand.New(rand.NewPCG(seed, 3))
	runInBackground(t, func(ctx context.Context) {
		select {
		case <-fake.subs:
			fake.send(ctx, unreliably(random, raw)...)
		case <-ctx.Done(): // the subscription read everything from the store before it subscribed
		}
	})
	f := &follower{t: t, partitions: 64}
	ctx, cancel := context.WithTimeout(t.Context(), relayTimeout)
	defer cancel()
	if err := f.follow(ctx, s, 10, func() bool { return len(f.events) >= n }); err != nil {
		t.Fatalf("seed %d: %v", seed, err)
	}
	f.checkEvents(rows.Messages)
}
