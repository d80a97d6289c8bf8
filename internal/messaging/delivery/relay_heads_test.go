package delivery

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox"
)

// highestPositions returns the highest published position of each partition of a topic.
func highestPositions(all []record, topic string) map[int]int64 {
	to := map[int]int64{}
	for _, g := range all {
		if g.Topic == topic {
			to[g.Partition] = max(to[g.Partition], g.Position.Ordinal())
		}
	}
	return to
}

// waitAllPartitions waits until every partition of a topic has a message or head at or after position.
func (w *relayFixture) waitAllPartitions(b *recordingBroker, topic string, position int64) {
	w.t.Helper()
	livetest.Eventually(w.t, fmt.Sprintf("all partitions of %q reach position %d", topic, position), func() bool {
		to := highestPositions(b.all(), topic)
		for p := range w.store.Partitions() {
			if to[p] < position {
				return false
			}
		}
		return true
	})
}

// subscribeTo registers a subscriber of topics.
func (w *relayFixture) subscribeTo(topics ...string) {
	w.t.Helper()
	w.exec("INSERT INTO daybook.consumers (consumer, version, kind) VALUES ('listener', 1, 'projection')")
	w.exec("INSERT INTO daybook.subscribers (topic, group_name, consumer, version) SELECT unnest($1::text[]), 'listeners', 'listener', 1", topics)
}

// Topics without subscribers get no heads.
func TestRelayHeadsOnlyForSubscribedTopics(t *testing.T) {
	t.Parallel()
	w := newRelayFixture(t)
	w.subscribeTo("t")
	b := &recordingBroker{}
	w.start(w.relay(b, Config{HeadEvery: time.Millisecond}))
	for i := range 20 {
		w.send(1, fmt.Sprint("once", i), i)
	}
	w.send(1, "t", 1)
	w.waitAllPartitions(b, "t", w.head())
	for _, h := range b.heads() {
		if h.Topic != "t" {
			t.Fatalf("got a head for topic %q, which has no subscriber", h.Topic)
		}
	}
}

// The store does not know about inboxes, so Config.HeadTopics names their topics.
func TestRelayHeadTopics(t *testing.T) {
	t.Parallel()
	w := newRelayFixture(t)
	b := &recordingBroker{}
	w.start(w.relay(b, Config{HeadEvery: time.Millisecond, HeadTopics: []string{"inboxes", "inboxes"}}))
	w.send(1, "other", 1)
	w.waitAllPartitions(b, "inboxes", w.head())
	for _, h := range b.heads() {
		if h.Topic != "inboxes" {
			t.Errorf("got a head for topic %q, want only inboxes", h.Topic)
		}
	}
	if _, err := NewRelay(w.pool, w.store.Outbox(), b, Config{HeadTopics: []string{""}}); err == nil || !strings.Contains(err.Error(), "Config.HeadTopics") {
		t.Errorf("got %v, want an error about Config.HeadTopics", err)
	}
}

// Heads advance every partition of every subscribed topic, even if only other topics are written or the system goes
// idle after a message. An idle log gets no further heads.
func TestRelayHeads(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newRelayFixture(t)
	b := &recordingBroker{}
	const every = 100 * time.Millisecond
	w.start(w.relay(b, Config{HeadEvery: every}))
	w.append("foreign", "f", 3)
	w.waitPublished()
	if n := len(b.all()); n != 0 {
		t.Errorf("%d messages were published before there was a topic", n)
	}
	w.subscribeTo("t", "u")
	w.send(1, "t", 3)
	w.waitAllPartitions(b, "t", w.head())
	for range 5 { // the second round is deferred, because heads were just sent
		w.send(1, "t", 4)
		w.send(1, "t", 5)
		w.waitAllPartitions(b, "t", w.head())
	}
	w.append("foreign", "f", 3)
	w.waitAllPartitions(b, "t", w.head())
	w.send(1, "u", 3)
	w.waitAllPartitions(b, "t", w.head())
	w.waitAllPartitions(b, "u", w.head())
	w.waitPublished()
	idle := len(b.all())
	const committed = "SELECT committed_at FROM daybook.segments WHERE consumer = 'outbox-relay'"
	at := relayQuery[time.Time](w, committed)
	<-time.After(3 * every)
	if now := relayQuery[time.Time](w, committed); now != at {
		t.Errorf("the checkpoint was committed again while idle, %v later", now.Sub(at))
	}
	if n := len(b.all()); n != idle {
		t.Errorf("%d messages were published while idle", n-idle)
	}
	if n := checkChains(t, b.all()); n != 12 {
		t.Errorf("%d messages arrived, want 12", n)
	}
	for _, h := range b.heads() {
		if h.payload != "" || h.id == "" {
			t.Errorf("got head %+v, want an ID and no payload", h)
		}
	}
}

// Rounds of heads are at least Config.HeadEvery apart, and never go beyond the log.
func TestRelayHeadsRespectInterval(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newRelayFixture(t)
	w.subscribeTo("t")
	var rounds []time.Time
	var n, written atomic.Int64
	b := &recordingBroker{before: func(_ string, got outbox.Received) error {
		if got.Kind == outbox.KindHead && got.Partition == 0 {
			rounds = append(rounds, time.Now()) // one queue, so no lock is needed
			n.Add(1)
		}
		if got.Position.Ordinal() > written.Load()+1 { // allow for the append in progress
			t.Errorf("%s at %s, and the log ends at %d", got.Kind, got.Position, written.Load()+1)
		}
		return nil
	}}
	const every = 80 * time.Millisecond
	w.send(1, "t", 1)
	written.Store(w.head())
	relay := w.relay(b, Config{HeadEvery: every, Lanes: 1})
	began := time.Now()
	stop := w.start(relay)
	livetest.Eventually(t, "twenty rounds of heads arrive", func() bool {
		w.append("foreign", "f", 1)
		written.Store(w.head())
		return n.Load() >= 20
	})
	w.waitAllPartitions(b, "t", w.head())
	stop()
	// A round that arrives late is closer to the next one, so each is measured from the start.
	for i, at := range rounds {
		if took := at.Sub(began); took < time.Duration(i)*every {
			t.Errorf("round %d of heads arrived after only %v", i+1, took)
		}
	}
	checkChains(t, b.all())
}

// manualRows never polls: Wait returns only after the test announces a position.
type manualRows struct {
	Rows
	mu        sync.Mutex
	known     int64
	announced chan struct{}
}

func (d *manualRows) announce(position int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.known = position
	close(d.announced)
	d.announced = make(chan struct{})
}

func (d *manualRows) Wait(ctx context.Context, after eventstore.Position) error {
	for {
		d.mu.Lock()
		known, told := d.known, d.announced
		d.mu.Unlock()
		if known > after.Ordinal() {
			return nil
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-told:
		}
	}
}

// Deferred heads and commits happen on time, without a wake-up from the database.
func TestRelayRunsDeferredWork(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newRelayFixture(t)
	b := &recordingBroker{}
	rows := &manualRows{Rows: w.store.Outbox(), announced: make(chan struct{})}
	w.subscribeTo("t")
	w.send(1, "t", 1)
	r, err := NewRelay(w.pool, rows, b, Config{HeadEvery: 200 * time.Millisecond})
	if err != nil {
		t.Fatal(err)
	}
	w.start(r)
	w.waitAllPartitions(b, "t", w.head())
	for i := range 5 {
		w.send(1, "t", i)
		rows.announce(w.head())
		w.append("foreign", "f", 1)
		rows.announce(w.head())
		w.append("foreign", "f", 1)
		rows.announce(w.head())
		w.waitAllPartitions(b, "t", w.head())
		w.waitPublished()
	}
	checkChains(t, b.all())
}

// A topic without messages gets heads as soon as it has a subscriber, even on an idle system.
func TestRelayHeadsForNewSubscriber(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newRelayFixture(t)
	b := &recordingBroker{}
	w.start(w.relay(b, Config{HeadEvery: time.Millisecond, Lease: time.Hour})) // no renewal or new term finds the topic
	w.append("foreign", "f", 1)
	w.waitPublished()
	w.exec("INSERT INTO daybook.consumers (consumer, version, kind) VALUES ('c', 1, 'projection')")
	w.exec("INSERT INTO daybook.subscribers (topic, group_name, consumer, version) VALUES ('quiet', 'g', 'c', 1)")
	w.waitAllPartitions(b, "quiet", w.head())
	if refreshEvery > time.Second {
		t.Errorf("the relay looks for new topics every %v, want at most 1s", refreshEvery)
	}
	for _, h := range b.heads() {
		if !h.Previous.IsZero() {
			t.Errorf("the head has predecessor %s, want none", h.Previous)
		}
	}
}

// A relay that takes over publishes heads with the stored predecessors.
func TestRelayHeadsAfterTakeover(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newRelayFixture(t)
	first, second := &recordingBroker{}, &recordingBroker{}
	w.subscribeTo("t")
	stop := w.start(w.relay(first, Config{}))
	w.send(3, "t", 3)
	w.waitPublished()
	stop()
	w.start(w.relay(second, Config{HeadEvery: time.Millisecond}))
	w.waitAllPartitions(second, "t", w.head()-3) // partition 3 already has its message
	for _, h := range second.heads() {
		if want := highestPositions(first.messages(), "t")[h.Partition]; h.Previous.Ordinal() != want {
			t.Errorf("the head of partition %d has predecessor %s, want %d", h.Partition, h.Previous, want)
		}
	}
}
