package delivery

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/projection/projector"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/projection"
)

// A relay is frozen while publishing a message. Another takes over, and parks the key when the broker rejects that
// message. The first relay then resumes and publishes its stale copy. After a redrive, a subscription applies
// everything once and in order, and a plain subscriber has one duplicate.
func TestRelayFrozenWhileKeyIsParked(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newRelayFixture(t)
	w.preventCleanup()
	key := keysIn(9, 64, 1)[0]
	b, late := newRejectingBroker(rejectPayload(key, "2")), &recordingBroker{}
	w.enqueue("t", key, 1, 5)
	frozen := w.spawnRelay(t, late, atBroker+":2:stop", "1s 100")
	frozen.WaitForLine("at " + atBroker)
	w.start(w.relay(b, Config{Classify: permanent, Lease: time.Second}))
	livetest.Eventually(t, "the key is parked", func() bool { return w.blockedKeys("parked") == 1 })
	before := len(late.messages())
	frozen.Resume()
	frozen.WaitForLine("awake")
	livetest.Eventually(t, "the frozen relay's message arrives late", func() bool { return len(late.messages()) > before })
	frozen.Kill()
	frozen.Wait()
	b.acceptAll()
	w.redrive("t", key)
	livetest.Eventually(t, "the key is released", func() bool { return w.blockedKeys("") == 0 })
	w.enqueue("t", key, 6, 6)
	w.waitPublished()
	got := b.payloads(key)
	if want := []string{"2 again", "3 again", "4 again", "5 again", "6"}; len(got) < len(want) || !slices.Equal(got[len(got)-len(want):], want) {
		t.Errorf("the second relay published %v, want it to end with the redrive and 6", got)
	}
	for range 5 {
		w.checkSubscription(append(b.all(), late.all()...), 6, rand.Uint64())
	}
}

// touched is a test event.
type touched struct{ N int }

// The broker rejects one of a hundred messages in a partition. A projection receives all hundred without waiting for
// the redrive, and a plain listener receives those of the other keys.
func TestRejectedMessageBlocksOnlyItsKey(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const streams, each = 20, 5
	w := newRelayFixture(t)
	channel := gochannel.NewGoChannel(gochannel.Config{BlockPublishUntilSubscriberAck: true}, nil)
	t.Cleanup(func() { _ = channel.Close() })
	catalog := eventstore.NewCatalog(eventstore.TypeOf[touched]("account.touched"))
	var mu sync.Mutex
	applied, heard := map[string][]int{}, map[string][]int{}
	note := func(to map[string][]int, stream eventstore.StreamID, n int) {
		mu.Lock()
		defer mu.Unlock()
		to[stream.ID] = append(to[stream.ID], n)
	}
	count := func(of map[string][]int) (n int) {
		mu.Lock()
		defer mu.Unlock()
		for _, numbers := range of {
			n += len(numbers)
		}
		return n
	}
	numbers := projection.Projection{
		Name: "numbers", Version: 1, ForeignTables: true, Events: catalog,
		Handlers: []projection.Handler{projection.Handle(func(_ context.Context, _ pgx.Tx, e projection.Event[touched]) error {
			note(applied, e.Stream, e.Payload.N)
			return nil
		})},
	}
	if err := projector.Install(t.Context(), w.pool, numbers); err != nil {
		t.Fatal(err)
	}
	s, err := NewSubscription(w.store.Outbox(), channel, SubscriptionConfig{Topic: "events", Group: "numbers"})
	if err != nil {
		t.Fatal(err)
	}
	runner, err := projector.NewRunner(w.pool, s, projection.Config{}, numbers)
	if err != nil {
		t.Fatal(err)
	}
	runInBackground(t, func(ctx context.Context) {
		if err := runner.Run(ctx); err != nil {
			t.Error(err)
		}
	})
	runInBackground(t, func(ctx context.Context) {
		err := outbox.Live(ctx, channel, "events", func(_ context.Context, r outbox.Received) error {
			e, err := catalog.Decode(r.RecordedEvent)
			if err == nil {
				note(heard, r.Stream, e.(touched).N)
			}
			return err
		})
		if err != nil {
			t.Error(err)
		}
	})
	livetest.Eventually(t, "the projection is subscribed", func() bool { return s.Health(t.Context()).State == "following" })

	ids := streamIDsIn(3, streams)
	b := newRejectingBroker(func(got outbox.Received) error {
		if got.Kind.IsMessage() && got.Stream.ID == ids[0] && got.Version == 2 {
			return errTooLarge
		}
		return nil
	})
	for n := 1; n <= each; n++ {
		for _, id := range ids {
			data, err := catalog.Encode(touched{n})
			if err != nil {
				t.Fatal(err)
			}
			if _, err := w.store.Append(t.Context(), eventstore.To(eventstore.NewStreamID("routed", id), eventstore.AnyVersion, data)); err != nil {
				t.Fatal(err)
			}
		}
	}
	began := time.Now()
	w.start(w.relay(forwardingBroker{b, channel}, Config{Classify: permanent}))
	livetest.Eventually(t, "the projection has everything", func() bool { return count(applied) >= streams*each })
	livetest.Eventually(t, "the listener has the other keys", func() bool { return count(heard) >= streams*each-4 })
	t.Logf("after %v", time.Since(began))
	w.waitPublished() // the parked key is committed with the checkpoint, after the page is published
	if n := w.blockedKeys("parked"); n != 1 {
		t.Errorf("got %d parked keys, want 1", n)
	}
	b.acceptAll()
	w.redrive("events", "routed-"+ids[0])
	livetest.Eventually(t, "the listener has everything", func() bool { return count(heard) >= streams*each })
	mu.Lock()
	defer mu.Unlock()
	for _, id := range ids {
		for who, of := range map[string]map[string][]int{"projection": applied, "listener": heard} {
			if want := []int{1, 2, 3, 4, 5}; !slices.Equal(of[id], want) {
				t.Errorf("the %s got %v for stream %s, want 1 to 5", who, of[id], id)
			}
		}
	}
}

// streamIDsIn returns the IDs of n streams of category "routed" in a partition.
func streamIDsIn(partition, n int) (ids []string) {
	for i := 0; len(ids) < n; i++ {
		if protocol.PartitionOf(fmt.Sprint("routed-s", i), 64) == partition {
			ids = append(ids, fmt.Sprint("s", i))
		}
	}
	return ids
}

// forwardingBroker passes the messages that one broker accepts on to a second broker.
type forwardingBroker struct {
	*rejectingBroker
	to message.Publisher
}

func (f forwardingBroker) Publish(topic string, messages ...*message.Message) error {
	if err := f.rejectingBroker.Publish(topic, messages...); err != nil {
		return err
	}
	return f.to.Publish(topic, messages...)
}

// At Config.MaxParked the relay treats rejections as an outage. It reports that it is waiting, and continues when the
// broker recovers.
func TestRelayWaitsAtKeyLimit(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newRelayFixture(t)
	keys := keysIn(11, 64, 3)
	b := newRejectingBroker(func(got outbox.Received) error {
		if got.Kind.IsMessage() {
			return errTooLarge
		}
		return nil
	})
	for _, key := range keys {
		w.enqueue("t", key, 1, 2)
	}
	r := w.relay(b, Config{Classify: permanent, MaxParked: 2})
	w.start(r)
	livetest.Eventually(t, "the relay waits", func() bool { h := r.Health(t.Context()); return !h.Ready && h.State == "waiting" })
	if n := len(b.messages()); n > 4 {
		t.Errorf("got %d markers, want at most 4 for two keys with two messages each", n)
	}
	b.acceptAll()
	w.waitPublished()
	if w.blockedKeys("parked") != 2 {
		t.Error("want two parked keys")
	}
	checkEqual(t, "the third key", b.payloads(keys[2]), []string{"1", "2"})
	for _, key := range keys[:2] {
		w.redrive("t", key)
	}
	livetest.Eventually(t, "the keys are released", func() bool { return w.blockedKeys("") == 0 })
	checkEqual(t, "the first key", b.payloads(keys[0]), []string{"1 again", "2 again"})
}
