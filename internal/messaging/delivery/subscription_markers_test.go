package delivery

import (
	"context"
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/consumer"
)

// withKeys spreads the messages of each partition over several keys.
func withKeys(random *rand.Rand, messages []eventstore.OutboxMessage, keys int) []eventstore.OutboxMessage {
	for i := range messages {
		messages[i].PartitionKey = fmt.Sprintf("key %d of %d", random.IntN(keys), messages[i].Partition)
	}
	return messages
}

// publishedWithBlocking encodes messages as relays do when the broker rejects some of them. A blocked key gets skip markers, and
// later redriven messages or discard markers. Stale copies from a frozen relay are mixed in.
func publishedWithBlocking(random *rand.Rand, rows *fakeRows, messages []eventstore.OutboxMessage) []*message.Message {
	type link struct {
		eventstore.OutboxMessage
		previous eventstore.Position
	}
	encoder := newEncoder(rows.epoch, rows.Schema())
	tails := make([]eventstore.Position, rows.partitions)
	blocked := map[string][]link{}
	var all []*message.Message
	frozen := link{}
	release := func(key string) {
		for _, p := range blocked[key] {
			all = append(all, encoder.encodeSkip(p.OutboxMessage, p.previous))
			if random.IntN(10) == 0 {
				all = append(all, encoder.encodeDiscarded(p.OutboxMessage, p.previous))
			} else {
				all = append(all, encoder.encodeRedriven(p.OutboxMessage, p.previous))
			}
		}
		delete(blocked, key)
	}
	for _, m := range messages {
		p := link{m, tails[m.Partition]}
		tails[m.Partition] = m.Position
		_, waits := blocked[m.PartitionKey]
		if waits || random.IntN(20) == 0 {
			blocked[m.PartitionKey] = append(blocked[m.PartitionKey], p)
			all = append(all, encoder.encodeSkip(m, p.previous))
			if frozen.Position.IsZero() || random.IntN(3) == 0 {
				frozen = p
			}
		} else {
			all = append(all, encoder.encode(m, p.previous))
		}
		if waits && random.IntN(5) == 0 {
			release(m.PartitionKey)
		}
		if !frozen.Position.IsZero() && random.IntN(10) == 0 {
			all = append(all, encoder.encode(frozen.OutboxMessage, frozen.previous))
		}
	}
	for key := range blocked {
		release(key)
	}
	return all
}

// The broker loses, duplicates and reorders markers, redriven messages and stale copies. Each message is still applied
// once and in partition order, for any buffer and batch size.
func TestSubscriptionFillsMarkers(t *testing.T) {
	t.Parallel()
	for seed := range uint64(testscale.N(400)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				random := rand.New(rand.NewPCG(seed, 2))
				rows, broker := newFakeRows(4), newFakeBroker()
				messages := withKeys(random, someMessages(random, "test", 4, 300), 3)
				s := newTestSubscription(t, rows, broker, SubscriptionConfig{Buffer: 1 + random.IntN(50)})
				f := &follower{t: t, partitions: 4}
				runInBackground(t, func(ctx context.Context) {
					<-broker.subs
					left := messages
					for i, m := range unreliably(random, publishedWithBlocking(random, rows, messages)) {
						for len(left) > 0 && position(t, m).After(rows.end()) {
							rows.add(left[0]) // committed before it is published
							left = left[1:]
						}
						broker.send(ctx, m)
						if i%10 == 9 {
							backoff.Sleep(ctx, time.Millisecond)
						}
					}
					rows.add(left...)
				})
				if err := f.follow(t.Context(), s, 1+random.IntN(40), f.has(messages)); err != nil {
					t.Fatal(err)
				}
				f.checkEvents(messages)
			})
		})
	}
}

// Every tenth of 101 messages in a partition is replaced by a skip marker. All are applied without waiting, and with
// few queries.
func TestSubscriptionReadsSkippedMessagesAtOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		rows, broker := newFakeRows(1), newFakeBroker()
		messages := someMessages(rand.New(rand.NewPCG(4, 1)), "test", 1, 101)
		encoder := newEncoder(rows.epoch, rows.Schema())
		var sent []*message.Message
		previous := eventstore.Position{}
		for i, m := range messages {
			if i%10 == 0 {
				sent = append(sent, encoder.encodeSkip(m, previous))
			} else {
				sent = append(sent, encoder.encode(m, previous))
			}
			previous = m.Position
		}
		s := newTestSubscription(t, rows, broker, SubscriptionConfig{})
		feed := s.follow(t.Context(), consumer.Follower{Limit: 50})
		defer feed.Close()
		<-broker.subs
		f := &follower{t: t, partitions: 1}
		take := func() {
			batch, err := feed.Next(t.Context(), time.Now().Add(time.Millisecond))
			if err != nil {
				t.Fatal(err)
			}
			f.events = append(f.events, batch.Events...)
			f.applied = f.applied.Raise(1, batch.Floor, batch.Marks)
		}
		take() // the first call reads the safe head
		rows.add(messages...)
		began := time.Now()
		broker.send(t.Context(), sent...)
		synctest.Wait()
		for !f.has(messages)() {
			take()
		}
		f.checkEvents(messages)
		if waited := time.Since(began); waited > 0 || rows.reads > 10 {
			t.Errorf("took %v and %d queries, want no wait and at most 10", waited, rows.reads)
		}
		if stats := s.Stats(); stats.Silences != 0 {
			t.Errorf("got %+v, want no silences", stats)
		}
		reads := rows.reads
		for _, m := range []*message.Message{sent[0], encoder.encodeRedriven(messages[0], eventstore.Position{}), sent[10]} {
			broker.send(t.Context(), m)
		}
		synctest.Wait()
		take()
		if len(f.events) != len(messages) || rows.reads != reads {
			t.Errorf("after duplicates: got %d events and %d more queries, want no change", len(f.events), rows.reads-reads)
		}
	})
}
