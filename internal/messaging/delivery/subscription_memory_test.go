package delivery

import (
	"context"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/consumer"
)

// drain reads n events from a feed, and calls sample every 20 batches.
func drain(t *testing.T, f consumer.Feed, n int, sample func()) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 4*time.Minute)
	defer cancel()
	last := map[int]eventstore.Position{}
	for got, batches := 0, 0; got < n; batches++ {
		batch, err := f.Next(ctx, time.Time{})
		if err != nil {
			t.Fatalf("after %d of %d: %v", got, n, err)
		}
		for _, e := range batch.Events {
			if !e.Position.After(last[e.Partition]) {
				t.Fatalf("partition %d: %s comes after %s", e.Partition, e.Position, last[e.Partition])
			}
			last[e.Partition] = e.Position
		}
		if got += len(batch.Events); got > n {
			t.Fatalf("%d events, want %d", got, n)
		}
		if batches%20 == 0 {
			sample()
		}
	}
}

func heapMiB() int {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int(m.HeapAlloc >> 20)
}

// A consumer holds only two pages and a buffer in memory, however long the backlog is. The test measures the heap, so
// it is not parallel.
func TestSubscriptionMemoryIsFlat(t *testing.T) {
	testscale.Long(t)
	w := newRelayFixture(t)
	n := manyMessages()
	for left := n; left > 0; left -= 25_000 {
		w.send(min(left, 25_000), "t", left%64)
	}
	w.exec("UPDATE daybook.outbox SET data = data || convert_to(repeat('x', 300), 'UTF8') WHERE first_position % 2 = 0")
	w.addSubscriber("reader", 0) // prevent cleanup
	channel := gochannel.NewGoChannel(gochannel.Config{BlockPublishUntilSubscriberAck: true}, nil)
	defer func() { _ = channel.Close() }()
	s, err := NewSubscription(w.store.Outbox(), channel, SubscriptionConfig{Topic: "t", Group: "tests", Buffer: 500})
	if err != nil {
		t.Fatal(err)
	}
	base := heapMiB()
	f := s.follow(t.Context(), consumer.Follower{Ref: consumer.Ref{Store: "daybook", Name: "reader", Version: 7}, Limit: 500})
	defer f.Close()
	w.start(w.relay(channel, Config{}))
	most, held := 0, 0
	drain(t, f, n, func() {
		most = max(most, heapMiB()-base)
		s.mu.Lock()
		held = max(held, s.receiver.buffer.count(), len(f.early.items))
		s.mu.Unlock()
	})
	t.Logf("%d messages: the heap grew by at most %d MiB from %d MiB, %d in the buffer, %+v", n, most, base, held, s.Stats())
	if most > 20 || held > 500 {
		t.Errorf("the heap grew by %d MiB and %d messages were buffered, want at most 20 and 500", most, held)
	}
}

// A stalled consumer blocks the broker once, for about a second, and then no longer delays other subscribers. When it
// resumes, it reads the missed messages from the outbox.
func TestStalledConsumerBlocksBrokerOnce(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newRelayFixture(t)
	const n = 2000
	w.addSubscriber("still", 0)
	w.addSubscriber("quick", 0)
	channel := gochannel.NewGoChannel(gochannel.Config{BlockPublishUntilSubscriberAck: true}, nil)
	t.Cleanup(func() { _ = channel.Close() })
	feeds := map[string]*feed{}
	for _, name := range []string{"still", "quick"} {
		s, err := NewSubscription(w.store.Outbox(), channel, SubscriptionConfig{Topic: "t", Group: name, Buffer: 100, Silence: time.Minute})
		if err != nil {
			t.Fatal(err)
		}
		f := s.follow(t.Context(), consumer.Follower{Ref: consumer.Ref{Store: "daybook", Name: name, Version: 7}, Limit: 50})
		t.Cleanup(f.Close)
		feeds[name] = f
		if _, err := f.Next(t.Context(), time.Now()); err != nil {
			t.Fatal(err)
		}
		livetest.Eventually(t, name+" follows", func() bool { return s.Health(t.Context()).State == "following" })
	}
	w.start(w.relay(channel, Config{BatchSize: 100}))
	began := time.Now()
	w.send(n, "t", 3)
	drain(t, feeds["quick"], n, func() {})
	if took := time.Since(began); took < backpressureLimit {
		t.Errorf("the quick consumer took only %v, so there was no backpressure", took)
	}
	if stats := feeds["quick"].sub.Stats(); stats.Filled > 0 {
		t.Errorf("the quick consumer missed messages: %+v", stats)
	}
	w.send(10, "t", 3) // reveals the gap
	drain(t, feeds["still"], n+10, func() {})
}

// A full buffer blocks the broker for one second, however many messages follow.
func TestFullBufferBlocksBrokerForOneSecond(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := &receiver{sub: new(Subscription), buffer: newBuffer(100, (*item).size)}
		stalled := r.buffer.reader()
		defer stalled.close()
		began := time.Now()
		for i := range 2000 {
			if !r.put(t.Context(), item{}) {
				t.Fatalf("message %d was refused", i)
			}
		}
		if took := time.Since(began); took != time.Second {
			t.Errorf("the broker was blocked for %v, want 1s", took)
		}
	})
}
