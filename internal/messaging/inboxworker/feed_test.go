package inboxworker

import (
	"context"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pagesize"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/inbox"
	"github.com/jackc/pgx/v5"
)

// openTestFeed opens a feed as a worker does, with the given messages ready to be received.
func openTestFeed(fx *fixture, in *Inbox, messages ...*message.Message) *feed {
	fx.t.Helper()
	if err := in.install(fx.t.Context(), fx.pool); err != nil {
		fx.t.Fatal(err)
	}
	fx.exec("UPDATE daybook.consumers SET source = $1", source{in}.Carries())
	in.db.Store(fx.pool)
	f, err := in.openFeed(fx.t.Context(), consumer.Follower{Ref: in.ref, Limit: 10})
	if err != nil {
		fx.t.Fatal(err)
	}
	fx.t.Cleanup(f.Close)
	f.receiver = receiver{make(chan delivery, len(messages)), func() {}, func() {}} // only the messages of the test
	for _, m := range messages {
		got, err := outbox.Decode(m)
		f.receiver.out <- delivery{m, got, err}
	}
	return f
}

func acked(m *message.Message) bool {
	select {
	case <-m.Acked():
		return true
	default:
		return false
	}
}

// A redriven message waits until the batch with its placeholder is committed. No message is acknowledged before its
// commit.
func TestMarkerCommitsBeforeItsMessage(t *testing.T) {
	t.Parallel()
	fx := newFixture(t)
	before, m := fx.pub.next(1), fx.pub.next(1)
	first, skip, redriven := before.event(), m.skip(), m.redriven()
	f := openTestFeed(fx, fx.inbox(fx.config(), recordMessage), first, skip, redriven)
	next := func() consumer.Batch {
		t.Helper()
		b, err := f.Next(t.Context(), time.Now().Add(testTimeout))
		if err != nil {
			t.Fatal(err)
		}
		return b
	}
	b := next()
	if len(b.Events) != 1 || len(b.Held) != 0 || len(b.Marks) != 1 || b.Marks[0].Position.Ordinal() != before.position || !b.More {
		t.Errorf("first batch: got %+v, want only the ordinary message", b)
	}
	if acked(first) {
		t.Error("the message was acknowledged before its commit")
	}
	b = next()
	if !acked(first) || acked(skip) {
		t.Error("want the committed message acknowledged, and the uncommitted marker not")
	}
	if len(b.Events) != 0 || len(b.Held) != 1 || b.Held[0].Kind != consumer.Awaited || len(b.Marks) != 1 || !b.More {
		t.Errorf("second batch: got %+v, want only the placeholder", b)
	}
	fx.exec(`INSERT INTO daybook.held (consumer, version, sequence, position, partition, present) VALUES ('stock', 1, $1, $2, 1, false)`, m.key, m.position)
	b = next()
	if len(b.Held) != 1 || b.Held[0].Kind != consumer.Redelivered || len(b.Marks) != 0 || b.More {
		t.Errorf("third batch: got %+v, want only the redriven message", b)
	}
}

// When a gap closes, the buffered messages follow in batches of limited size, without further deliveries.
func TestBufferedMessagesRespectBatchSize(t *testing.T) {
	t.Parallel()
	fx := newFixture(t)
	all := fx.pub.nextN(25, func(int) int { return 1 })
	messages := events(append(all[1:], all[0]))
	f := openTestFeed(fx, fx.inbox(fx.config(), recordMessage), messages...)
	var got []eventstore.RecordedEvent
	for len(got) < len(all) {
		b, err := f.Next(t.Context(), time.Now().Add(testTimeout))
		if err != nil || len(b.Events) == 0 || len(b.Events) > 10 {
			t.Fatalf("Next returned %d events and error %v, want 1 to 10 events", len(b.Events), err)
		}
		got = append(got, b.Events...)
	}
	for i, e := range got {
		if e.Position.Ordinal() != all[i].position {
			t.Fatalf("event %d is at %s, want %d", i, e.Position, all[i].position)
		}
	}
}

// A skip marker and its redriven message are both stored behind a gap, in either order. The message replaces the
// marker.
func TestMarkerAndMessageBehindGap(t *testing.T) {
	t.Parallel()
	for _, first := range []string{"marker", "message"} {
		fx := newFixture(t)
		fx.start(fx.inbox(fx.config(), recordMessage))
		lost, m, discarded, last := fx.pub.next(1), fx.pub.next(9), fx.pub.next(9), fx.pub.next(9)
		pair := []*message.Message{m.skip(), m.redriven()}
		if first == "message" {
			pair[0], pair[1] = pair[1], pair[0]
		}
		fx.broker.send(discarded.skip())
		fx.waitAcked()
		for _, one := range append(pair, discarded.discarded(), last.event(), fx.pub.head(1), fx.pub.head(1)) {
			fx.broker.send(one)
			fx.waitAcked() // acknowledged, and therefore stored
		}
		if n := queryValue[int](fx, "SELECT count(*)::int FROM daybook.held WHERE topic = 'gap'"); n != 4 {
			t.Errorf("%d rows are stored, want 4: %s", n, fx.dump())
		}
		fx.broker.send(lost.event())
		fx.wantExactly([]*logEntry{lost, m, last})
		if n := queryValue[int64](fx, "SELECT applied FROM daybook.checkpoints WHERE consumer = 'stock' AND partition = 1"); n != fx.pub.position {
			t.Errorf("got checkpoint %d, want the head message's position %d", n, fx.pub.position)
		}
	}
}

func TestEarlyMessagesAndBatchesAreLimitedByBytes(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newFixture(t)
	fx.broker.prefetch = 20
	cfg := fx.config()
	cfg.HoldFor, cfg.Lease = time.Hour, time.Minute
	all := fx.pub.nextN(1+2*pagesize.BufferBytes/pagesize.Bytes, func(int) int { return 1 })
	messages, half := events(all), make([]byte, pagesize.Bytes/2)
	for i, m := range messages {
		m.Payload, all[i].data = half, ""
	}
	fx.start(fx.inbox(cfg, func(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
		m.Data = nil
		return recordMessage(ctx, tx, m)
	}))
	fx.broker.send(messages[1:]...)
	fx.waitAcked() // only the byte limit moves them from memory to the database
	fx.broker.send(messages[0])
	fx.wantExactly(all)
	if n := queryValue[int](fx, "SELECT count(*) FROM applied GROUP BY xmin::text ORDER BY 1 DESC LIMIT 1"); n != 2 {
		t.Errorf("the largest transaction has %d messages, want 2", n)
	}
}
