package consumer

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/protocol"
)

// topic is a fake broker topic, which delivers each message only once.
type topic struct {
	mu        sync.Mutex
	batches   []Batch
	published chan struct{}
}

func newTopic() *topic { return &topic{published: make(chan struct{}, 1)} }

// message returns a message in partition 0 whose payload is its key and position.
func message(key string, at int64) eventstore.RecordedEvent {
	return eventstore.RecordedEvent{
		EventData: eventstore.EventData{
			ID: uuid.New(), Type: "test.sent", SchemaVersion: 1, ContentType: "text/plain", Data: fmt.Appendf(nil, "%s%d", key, at),
			Metadata: eventstore.Metadata{Tenant: "t", Headers: map[string]string{"h": key}},
		},
		Stream: eventstore.StreamID{Category: "s", ID: key}, Version: eventstore.Version(at), Position: eventstore.PositionAt(at),
		PartitionKey: "s-" + key, RecordedAt: time.Unix(at, 0).UTC(),
	}
}

func (s *topic) publish(b Batch) {
	for _, e := range b.Events {
		b.Marks = append(b.Marks, eventstore.Mark{Partition: e.Partition, Position: e.Position})
	}
	for _, h := range b.Held {
		if h.Kind != Redelivered {
			b.Marks = append(b.Marks, eventstore.Mark{Partition: h.Event.Partition, Position: h.Event.Position})
		}
	}
	s.mu.Lock()
	s.batches = append(s.batches, b)
	s.mu.Unlock()
	select {
	case s.published <- struct{}{}:
	default:
	}
}

// Carries implements [NamedSource].
func (s *topic) Carries() string { return "topic test" }

// ReadPage implements [Source].
func (s *topic) ReadPage(context.Context, eventstore.Position, eventstore.Filter, int) (protocol.Page, error) {
	return protocol.Page{}, fmt.Errorf("the topic cannot be read as a log")
}

// Wait implements [Source].
func (s *topic) Wait(ctx context.Context, _ eventstore.Position) error {
	<-ctx.Done()
	return ctx.Err()
}

// Follow implements [Stream].
func (s *topic) Follow(context.Context, Follower) (Feed, error) { return s, nil }

// Close implements [Feed].
func (s *topic) Close() {}

// Next implements [Feed].
func (s *topic) Next(ctx context.Context, until time.Time) (Batch, error) {
	if !until.IsZero() {
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadline(ctx, until)
		defer cancel()
	}
	for {
		s.mu.Lock()
		if len(s.batches) > 0 {
			b := s.batches[0]
			s.batches = s.batches[1:]
			s.mu.Unlock()
			return b, nil
		}
		s.mu.Unlock()
		select {
		case <-s.published:
		case <-ctx.Done():
			return Batch{}, nil
		}
	}
}

func (w *world) waitForPartition(at int64) {
	w.t.Helper()
	w.eventually(fmt.Sprint("partition 0 reaches ", at), func() bool {
		return queryValue[int64](w, "SELECT coalesce(max(applied), 0) FROM daybook.checkpoints WHERE consumer = $1 AND partition = 0", testConsumer) >= at
	})
}

func (w *world) heldCount() int { return queryValue[int](w, "SELECT count(*)::int FROM daybook.held") }

// Messages of a topic that are queued behind a dead letter are stored with all their fields, and later applied in
// order.
func TestQueuedTopicMessagesAreStored(t *testing.T) {
	t.Parallel()
	w, bad, source := newWorld(t), newValueSet("a1"), newTopic()
	w.failOn(bad)
	stop := w.run(w.workerFor(source, Config{Classify: permanent}))
	second := message("a", 3)
	source.publish(Batch{Events: []eventstore.RecordedEvent{message("a", 1), message("b", 2), second}})
	source.publish(Batch{Events: []eventstore.RecordedEvent{message("b", 4), message("a", 5)}})
	w.waitForPartition(5)
	if n := w.heldCount(); n != 2 {
		t.Errorf("got %d held messages, want 2", n)
	}
	stop()
	var applied eventstore.RecordedEvent
	inner := w.handle
	w.handle = func(ctx context.Context, tx pgx.Tx, e eventstore.RecordedEvent) error {
		if e.Position == second.Position {
			applied = e
		}
		return inner(ctx, tx, e)
	}
	bad.remove("a1")
	w.run(w.workerFor(source, Config{Classify: permanent}))
	w.startRedrive(0, 0, 1, "true")
	w.waitForKeyState("a", "")
	if diff := cmp.Diff([]string{"b2", "b4", "a1", "a3", "a5"}, w.appliedValues()); diff != "" {
		t.Error(diff)
	}
	if diff := cmp.Diff(second, applied, cmp.Comparer(func(a, b eventstore.Position) bool { return a == b })); diff != "" {
		t.Errorf("held message (-received +applied):\n%s", diff)
	}
	if n := w.heldCount(); n != 0 {
		t.Errorf("got %d held messages, want 0", n)
	}
}

// A message that the relay has blocked gets a placeholder. Later messages of its key are queued behind the placeholder,
// and applied after the message has arrived.
func TestAwaitedMessagesGetPlaceholders(t *testing.T) {
	t.Parallel()
	w, source := newWorld(t), newTopic()
	stop := w.run(w.workerFor(source, Config{}))
	held := func(kind HeldKind, key string, at int64) HeldMessage {
		return HeldMessage{Kind: kind, Event: message(key, at)}
	}
	source.publish(Batch{
		Events: []eventstore.RecordedEvent{message("a", 1), message("b", 2), message("a", 4)},
		Held:   []HeldMessage{held(Awaited, "a", 3)},
	})
	source.publish(Batch{Held: []HeldMessage{held(Awaited, "a", 5)}})
	source.publish(Batch{Events: []eventstore.RecordedEvent{message("a", 6), message("b", 7)}})
	w.waitForPartition(7)
	if diff := cmp.Diff([]string{"a1", "b2", "b7"}, w.appliedValues()); diff != "" {
		t.Error(diff)
	}
	// The second awaited message arrives first, together with two messages that were not awaited.
	source.publish(Batch{Held: []HeldMessage{held(Redelivered, "a", 5), held(Redelivered, "b", 2), held(Redelivered, "c", 1)}})
	w.eventually("the message replaces its placeholder", func() bool {
		return queryValue[int](w, "SELECT count(*)::int FROM daybook.held WHERE NOT present") == 1
	})
	stop()
	w.run(w.workerFor(source, Config{}))
	source.publish(Batch{Held: []HeldMessage{held(Redelivered, "a", 3)}})
	w.waitForKeyState("a", "")
	if diff := cmp.Diff([]string{"a1", "b2", "b7", "a3", "a4", "a5", "a6"}, w.appliedValues()); diff != "" {
		t.Error(diff)
	}
	source.publish(Batch{Events: []eventstore.RecordedEvent{message("a", 8)}})
	w.eventually("a new message of the released key is applied", func() bool { return len(w.appliedValues()) == 8 })
	if n := w.heldCount(); n != 0 {
		t.Errorf("got %d held messages, want 0", n)
	}
}
