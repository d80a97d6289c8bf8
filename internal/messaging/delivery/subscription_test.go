package delivery

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/internal/worker/lease"
	"github.com/daybook-go/daybook/outbox"
)

// follower reads a subscription as a worker does, and checks each batch. The events of a partition must be in order,
// after the applied position, and covered by the batch's progress.
type follower struct {
	t          *testing.T
	partitions int
	applied    consumer.Progress
	events     []eventstore.RecordedEvent
}

func (f *follower) follow(ctx context.Context, s *Subscription, limit int, done func() bool) error {
	feed := s.follow(ctx, consumer.Follower{Ref: consumer.Ref{Store: "daybook", Name: "test", Version: 1}, Applied: f.applied, Limit: limit})
	defer feed.Close()
	for !done() {
		batch, err := feed.Next(ctx, time.Now().Add(10*time.Millisecond))
		if err != nil {
			return err
		}
		next := f.applied.Raise(f.partitions, batch.Floor, batch.Marks)
		for i, e := range batch.Events {
			before := f.applied.At(e.Partition)
			for _, earlier := range batch.Events[:i] {
				if earlier.Partition == e.Partition {
					before = earlier.Position
				}
			}
			if !e.Position.After(before) || e.Position.After(next.At(e.Partition)) {
				f.t.Errorf("partition %d: got position %s, want it in (%s, %s]", e.Partition, e.Position, before, next.At(e.Partition))
			}
		}
		if len(batch.Events) > limit {
			f.t.Errorf("a batch has %d events, more than %d", len(batch.Events), limit)
		}
		f.events = append(f.events, batch.Events...)
		f.applied = next
	}
	return nil
}

// has returns a condition that holds when the last of messages is applied.
func (f *follower) has(messages []eventstore.OutboxMessage) func() bool {
	end := messages[len(messages)-1].Position
	return func() bool { return !f.applied.Floor().Before(end) }
}

// checkEvents checks that the events are exactly those of messages.
func (f *follower) checkEvents(messages []eventstore.OutboxMessage) {
	f.t.Helper()
	want, got := map[int][]string{}, map[int][]string{}
	for _, m := range messages {
		want[m.Partition] = append(want[m.Partition], m.Position.String()+string(m.Data))
	}
	for _, e := range f.events {
		got[e.Partition] = append(got[e.Partition], e.Position.String()+string(e.Data))
	}
	for p := range f.partitions {
		if fmt.Sprint(got[p]) != fmt.Sprint(want[p]) {
			f.t.Errorf("partition %d:\n got %v\nwant %v", p, got[p], want[p])
		}
	}
}

// runInBackground runs f in a goroutine. When the test ends, it cancels f and waits for it.
func runInBackground(t *testing.T, f func(ctx context.Context)) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { f(ctx) })
	t.Cleanup(func() {
		cancel()
		running.Wait()
	})
}

func newTestSubscription(t *testing.T, rows Rows, subscriber message.Subscriber, cfg SubscriptionConfig) *Subscription {
	t.Helper()
	cfg.Topic, cfg.Group = "test", "tests"
	s, err := NewSubscription(rows, subscriber, cfg)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestSubscriptionToleratesUnreliableBroker(t *testing.T) {
	t.Parallel()
	for seed := range uint64(testscale.N(400)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				random := rand.New(rand.NewPCG(seed, 1))
				rows, broker := newFakeRows(4), newFakeBroker()
				messages := someMessages(random, "test", 4, 300)
				s := newTestSubscription(t, rows, broker, SubscriptionConfig{Buffer: 1 + random.IntN(50)})
				f := &follower{t: t, partitions: 4}
				runInBackground(t, func(ctx context.Context) {
					<-broker.subs
					left := messages
					for i, m := range unreliably(random, published(rows, messages)) {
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

func TestSubscriptionFillsNothingWithReliableBroker(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		rows, broker := newFakeRows(4), newFakeBroker()
		messages := someMessages(rand.New(rand.NewPCG(1, 1)), "test", 4, 500)
		s := newTestSubscription(t, rows, broker, SubscriptionConfig{})
		f := &follower{t: t, partitions: 4}
		runInBackground(t, func(ctx context.Context) {
			<-broker.subs
			rows.add(messages...)
			broker.send(ctx, published(rows, messages)...)
		})
		if err := f.follow(t.Context(), s, 50, f.has(messages)); err != nil {
			t.Fatal(err)
		}
		f.checkEvents(messages)
		if stats := s.Stats(); stats.Filled != 0 || stats.Silences != 0 || stats.Overruns != 0 {
			t.Errorf("got %+v, want no fills, silences or overruns", stats)
		}
	})
}

// A broker that delivers nothing only adds latency.
func TestSubscriptionWithoutABroker(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		rows, broker := newFakeRows(4), newFakeBroker()
		messages := someMessages(rand.New(rand.NewPCG(1, 1)), "test", 4, 200)
		s := newTestSubscription(t, rows, broker, SubscriptionConfig{})
		f := &follower{t: t, partitions: 4}
		runInBackground(t, func(ctx context.Context) {
			<-broker.subs
			for _, m := range messages {
				rows.add(m)
				backoff.Sleep(ctx, 50*time.Millisecond)
			}
		})
		began := time.Now()
		if err := f.follow(t.Context(), s, 50, f.has(messages)); err != nil {
			t.Fatal(err)
		}
		f.checkEvents(messages)
		if took := time.Since(began); took > 12*time.Second {
			t.Errorf("messages written within 10s were applied after %v, want at most 12s", took)
		}
		if s.Stats().Silences == 0 {
			t.Error("got no silences, want some")
		}
	})
}

// The last message is lost, and no later message reveals the gap.
func TestSubscriptionFindsTheLastMessage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		rows, broker := newFakeRows(2), newFakeBroker()
		messages := someMessages(rand.New(rand.NewPCG(2, 1)), "test", 2, 20)
		s := newTestSubscription(t, rows, broker, SubscriptionConfig{})
		f := &follower{t: t, partitions: 2}
		runInBackground(t, func(ctx context.Context) {
			<-broker.subs
			rows.add(messages...)
			broker.send(ctx, published(rows, messages)[:19]...)
		})
		if err := f.follow(t.Context(), s, 50, f.has(messages)); err != nil {
			t.Fatal(err)
		}
		f.checkEvents(messages)
	})
}

func TestSubscriptionStartsAtTheHead(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		rows, broker := newFakeRows(4), newFakeBroker()
		messages := someMessages(rand.New(rand.NewPCG(3, 1)), "test", 4, 100)
		rows.add(messages[:60]...)
		s := newTestSubscription(t, rows, broker, SubscriptionConfig{StartAt: outbox.AtHead})
		f := &follower{t: t, partitions: 4, applied: lease.ProgressAt(rows.end())} // the start that Begin returns
		var ready atomic.Bool
		runInBackground(t, func(ctx context.Context) {
			<-broker.subs
			backoff.Sleep(ctx, time.Second/2)
			ready.Store(true)
			// Late messages from before the start position must be dropped.
			rows.add(messages[60:]...)
			broker.send(ctx, published(rows, messages)[50:]...)
		})
		if err := f.follow(t.Context(), s, 50, func() bool { return ready.Load() && f.has(messages)() }); err != nil {
			t.Fatal(err)
		}
		f.checkEvents(messages[60:])

		again := &follower{t: t, partitions: 4, applied: lease.ProgressAt(messages[9].Position)}
		if err := again.follow(t.Context(), s, 50, again.has(messages)); err != nil {
			t.Fatal(err)
		}
		again.checkEvents(messages[10:]) // a consumer that has run before resumes from its checkpoint
	})
}

// A consumer can switch between the log and the broker, even while some partitions are ahead of others.
func TestSubscriptionSwitchesBetweenLogAndBroker(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for seed := range uint64(50) {
		synctest.Test(t, func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 1))
			rows, broker := newFakeRows(4), newFakeBroker()
			messages := someMessages(random, "test", 4, 200)
			s := newTestSubscription(t, rows, broker, SubscriptionConfig{})
			f := &follower{t: t, partitions: 4}
			runInBackground(t, func(ctx context.Context) {
				sent := published(rows, messages)
				for i, m := range messages {
					rows.add(m)
					broker.send(ctx, sent[i])
					backoff.Sleep(ctx, time.Millisecond)
				}
			})
			for !f.has(messages)() {
				until := time.Now().Add(time.Duration(random.IntN(40)) * time.Millisecond)
				if err := f.follow(t.Context(), s, 20, func() bool { return time.Now().After(until) || f.has(messages)() }); err != nil {
					t.Fatal(err)
				}
				log := consumer.FollowLog(t.Context(), s, consumer.Follower{Applied: f.applied, Limit: 7})
				for range random.IntN(4) {
					batch, err := log.Next(t.Context(), time.Now())
					if err != nil {
						t.Fatal(err)
					}
					f.events = append(f.events, batch.Events...)
					f.applied = f.applied.Raise(4, batch.Floor, nil)
				}
				log.Close()
			}
			f.checkEvents(messages)
		})
	}
}

func TestSubscriptionReportsLostMessages(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		rows, broker := newFakeRows(2), newFakeBroker()
		messages := someMessages(rand.New(rand.NewPCG(4, 1)), "test", 2, 50)
		rows.add(messages...)
		rows.clean(messages[20].Position.Ordinal())
		s := newTestSubscription(t, rows, broker, SubscriptionConfig{})
		f := &follower{t: t, partitions: 2, applied: lease.ProgressAt(messages[10].Position)}
		err := f.follow(t.Context(), s, 50, f.has(messages))
		var lost *outbox.LostError
		if !errors.Is(err, outbox.ErrLost) || !errors.As(err, &lost) || lost.Group != "tests" || lost.Consumer != "test" ||
			lost.Applied != messages[10].Position || lost.Cleaned != messages[20].Position {
			t.Errorf("got %v, want a LostError", err)
		}

		// With CatchUp, the consumer reads the cleaned messages from the log.
		log := newFakeRows(2)
		log.add(messages...)
		whole := newTestSubscription(t, rows, broker, SubscriptionConfig{CatchUp: newTestSubscription(t, log, broker, SubscriptionConfig{})})
		if err := f.follow(t.Context(), whole, 50, f.has(messages)); err != nil {
			t.Fatal(err)
		}
		f.checkEvents(messages[11:])
	})
}

func TestSubscriptionReportsRemovedRow(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		rows, broker := newFakeRows(1), newFakeBroker()
		messages := someMessages(rand.New(rand.NewPCG(4, 1)), "test", 1, 5)
		s := newTestSubscription(t, rows, broker, SubscriptionConfig{})
		f := &follower{t: t, partitions: 1}
		runInBackground(t, func(ctx context.Context) {
			<-broker.subs
			backoff.Sleep(ctx, time.Millisecond)
			rows.add(messages[0], messages[1], messages[2], messages[4]) // the fourth was deleted by hand
			broker.send(ctx, published(rows, messages)[4])
		})
		err := f.follow(t.Context(), s, 50, f.has(messages))
		if err == nil || !strings.Contains(err.Error(), "removed by hand") {
			t.Errorf("got %v, want an error about removed rows", err)
		}
	})
}

func TestSubscriptionChecksEpochs(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		rows, broker := newFakeRows(1), newFakeBroker()
		old := newFakeRows(1)
		rows.earlier = []uuid.UUID{old.epoch}
		messages := someMessages(rand.New(rand.NewPCG(4, 1)), "test", 1, 5)
		s := newTestSubscription(t, rows, broker, SubscriptionConfig{})
		f := &follower{t: t, partitions: 1}
		runInBackground(t, func(ctx context.Context) {
			<-broker.subs
			broker.send(ctx, published(old, messages)...) // from before a restore
			rows.add(messages...)
			broker.send(ctx, published(rows, messages)...)
		})
		if err := f.follow(t.Context(), s, 50, f.has(messages)); err != nil {
			t.Fatal(err)
		}
		f.checkEvents(messages)
		if s.Stats().Refused != 5 {
			t.Errorf("got %d refused messages, want 5", s.Stats().Refused)
		}

		runInBackground(t, func(ctx context.Context) { broker.send(ctx, published(newFakeRows(1), messages)[0]) })
		err := f.follow(t.Context(), s, 50, func() bool { return false })
		if !errors.Is(err, eventstore.ErrHistory) || !strings.Contains(err.Error(), "daybook epoch new") {
			t.Errorf("unknown epoch: got %v, want a HistoryError", err)
		}
	})
}

// A slow consumer does not delay a fast one, and blocks the broker only briefly.
func TestSlowConsumerDoesNotDelayOthers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		rows, broker := newFakeRows(2), newFakeBroker()
		messages := someMessages(rand.New(rand.NewPCG(5, 1)), "test", 2, 500)
		s := newTestSubscription(t, rows, broker, SubscriptionConfig{Buffer: 20})
		slow := s.follow(t.Context(), consumer.Follower{Limit: 10})
		runInBackground(t, func(ctx context.Context) {
			<-broker.subs
			rows.add(messages...)
			broker.send(ctx, published(rows, messages)...)
		})
		began := time.Now()
		f := &follower{t: t, partitions: 2}
		if err := f.follow(t.Context(), s, 50, f.has(messages)); err != nil {
			t.Fatal(err)
		}
		f.checkEvents(messages)
		if took := time.Since(began); took > time.Second {
			t.Errorf("the fast consumer took %v next to a stalled one, want at most 1s", took)
		}
		slow.Close()

		// A consumer that starts afterwards still receives every message.
		late := &follower{t: t, partitions: 2}
		if err := late.follow(t.Context(), s, 50, late.has(messages)); err != nil {
			t.Fatal(err)
		}
		late.checkEvents(messages)
	})
}

func TestSubscriptionConfig(t *testing.T) {
	t.Parallel()
	_, err := NewSubscription(nil, nil, SubscriptionConfig{Topic: "a\nb", StartAt: 7, Buffer: -1, Silence: -1})
	for _, part := range []string{"subscriber is nil", "opic", "Group", "StartAt", "Buffer", "Silence"} {
		if err == nil || !strings.Contains(err.Error(), part) {
			t.Errorf("the error lacks %q: %v", part, err)
		}
	}
}

// Messages 2, 1, 3 and 1 of one key are put in order without reading the outbox.
func TestSubscriptionReordersEarlyMessages(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		rows, broker := newFakeRows(1), newFakeBroker()
		messages := someMessages(rand.New(rand.NewPCG(4, 1)), "test", 1, 3)
		sent := published(rows, messages)
		s := newTestSubscription(t, rows, broker, SubscriptionConfig{})
		feed := s.follow(t.Context(), consumer.Follower{Limit: 10})
		defer feed.Close()
		<-broker.subs
		step := func(m *message.Message, want ...int) {
			t.Helper()
			if m != nil {
				broker.send(t.Context(), m)
			}
			batch, err := feed.Next(t.Context(), time.Now().Add(time.Millisecond))
			if err != nil {
				t.Fatal(err)
			}
			var got []int
			for _, e := range batch.Events {
				got = append(got, int(e.Version))
			}
			if fmt.Sprint(got) != fmt.Sprint(want) {
				t.Errorf("got %v, want %v", got, want)
			}
		}
		step(nil)
		rows.add(messages...)
		step(sent[1])       // waits for its predecessor
		step(sent[0], 1, 2) // releases the early message
		step(sent[2], 3)
		step(sent[0]) // duplicate
		if stats := s.Stats(); rows.reads != 0 || stats.Repeated != 1 || stats.Filled != 0 {
			t.Errorf("got %d reads of the outbox and %+v, want no reads and one duplicate", rows.reads, stats)
		}
	})
}

// If a gap is beyond this process's safe head, the feed waits instead of querying in a tight loop.
func TestSubscriptionWaitsForTheHead(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		rows, broker := &lateRows{fakeRows: newFakeRows(1)}, newFakeBroker()
		messages := someMessages(rand.New(rand.NewPCG(6, 1)), "test", 1, 3)
		s := newTestSubscription(t, rows, broker, SubscriptionConfig{Silence: time.Hour})
		f := &follower{t: t, partitions: 1}
		runInBackground(t, func(ctx context.Context) {
			<-broker.subs
			backoff.Sleep(ctx, time.Millisecond)
			rows.late.Store(true)
			rows.add(messages...)
			broker.send(ctx, published(rows.fakeRows, messages)[2])
			backoff.Sleep(ctx, time.Second)
			rows.late.Store(false)
		})
		if err := f.follow(t.Context(), s, 10, f.has(messages)); err != nil {
			t.Fatal(err)
		}
		f.checkEvents(messages)
		if n := rows.refused.Load(); n == 0 || n > 100 {
			t.Errorf("got %d reads within a second, want 1 to 100", n)
		}
	})
}

// lateRows simulates a safe head that lags behind the relay while late is set.
type lateRows struct {
	*fakeRows
	late    atomic.Bool
	refused atomic.Int64
}

func (r *lateRows) ReadPage(ctx context.Context, q protocol.OutboxQuery) (protocol.OutboxPage, error) {
	if r.late.Load() {
		r.refused.Add(1)
		return protocol.OutboxPage{Through: q.After}, nil
	}
	return r.fakeRows.ReadPage(ctx, q)
}

func (r *lateRows) Wait(ctx context.Context, _ eventstore.Position) error {
	backoff.Sleep(ctx, 50*time.Millisecond) // the poll interval of a log without wake-ups
	return ctx.Err()
}

// A message beyond the end of the log stops the consumer with an error that names its position, whatever its
// predecessor is.
func TestSubscriptionRejectsPositionBeyondLog(t *testing.T) {
	t.Parallel()
	for name, previous := range map[string]int64{"with a gap": 999_999, "without a gap": 0} {
		synctest.Test(t, func(t *testing.T) {
			rows, broker := newFakeRows(1), newFakeBroker()
			messages := someMessages(rand.New(rand.NewPCG(7, 1)), "test", 1, 3)
			s := newTestSubscription(t, rows, broker, SubscriptionConfig{})
			f := &follower{t: t, partitions: 1}
			runInBackground(t, func(ctx context.Context) {
				<-broker.subs
				rows.add(messages...)
				broker.send(ctx, published(rows, messages)...)
				forged := messages[0]
				forged.Position = eventstore.PositionAt(1_000_000)
				broker.send(ctx, newEncoder(rows.epoch, rows.Schema()).encode(forged, eventstore.PositionAt(previous)))
			})
			err := f.follow(t.Context(), s, 10, func() bool { return false })
			if !errors.Is(err, eventstore.ErrHistory) || !strings.Contains(err.Error(), "1000000") {
				t.Errorf("%s: got %v, want a HistoryError with the position", name, err)
			}
			f.checkEvents(messages)
		})
	}
}
