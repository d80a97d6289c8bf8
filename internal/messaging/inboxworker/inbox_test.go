package inboxworker

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/inbox"
)

func TestEachMessageTakesEffectOnceAndInOrder(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newFixture(t)
	in := fx.inbox(fx.config(), recordMessage)
	stop := fx.start(in)
	want := fx.pub.nextN(300, func(i int) int { return i % 20 })
	fx.broker.send(events(want)...)
	fx.wantExactly(want)
	fx.waitAcked()
	stop()
	if h := in.Health(context.Background()); h.Ready || h.State != "not running" {
		t.Errorf("Health = %+v, want not running", h)
	}
	if got := queryValue[string](fx, "SELECT source FROM daybook.consumers WHERE consumer = 'stock'"); got != "topic "+topic+", epoch "+fx.pub.epoch.String() {
		t.Errorf("got source record %q, want the topic and its epoch", got)
	}
	if in.Lag().At.IsZero() {
		t.Error("Lag().At is zero after messages were applied")
	}
}

// A new worker resumes at the checkpoint, and drops the messages that its predecessor applied.
func TestNewWorkerDropsAppliedMessages(t *testing.T) {
	t.Parallel()
	fx := newFixture(t)
	stop := fx.start(fx.inbox(fx.config(), recordMessage))
	want := fx.pub.nextN(50, func(i int) int { return i % 5 })
	fx.broker.send(events(want)...)
	fx.wantExactly(want)
	stop()
	more := fx.pub.nextN(50, func(i int) int { return i % 5 })
	fx.broker.send(events(append(want, more...))...)
	in := fx.inbox(fx.config(), recordMessage)
	fx.start(in)
	fx.wantExactly(append(want, more...))
	fx.waitAcked()
	if s := in.Stats(); s.Repeated < 50 {
		t.Errorf("Stats().Repeated = %d, want at least 50", s.Repeated)
	}
}

// The broker duplicates and reorders messages across several subscriptions.
func TestDuplicatedAndReorderedMessages(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for _, seed := range seeds(4) {
		fx := newFixture(t)
		fx.broker.prefetch = 1 + int(seed)
		cfg := fx.config()
		cfg.Subscriptions = 1 + int(seed)*2
		random := rand.New(rand.NewPCG(seed, 1))
		want := fx.pub.nextN(400, func(int) int { return random.IntN(30) })
		fx.broker.send(shuffled(random, events(want), 10)...)
		fx.start(fx.inbox(cfg, recordMessage))
		fx.wantExactly(want)
		fx.waitAcked()
	}
}

// shuffled duplicates a tenth of the messages, and swaps each with one of the next window messages.
func shuffled(random *rand.Rand, messages []*message.Message, window int) []*message.Message {
	var all []*message.Message
	for _, m := range messages {
		all = append(all, m)
		if random.IntN(10) == 0 {
			all = append(all, m)
		}
	}
	for i := range all {
		j := i + random.IntN(min(window, len(all)-i))
		all[i], all[j] = all[j], all[i]
	}
	return all
}

// A slow handler keeps its lease, so no other worker handles its messages a second time.
func TestHandlerSlowerThanTheLease(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newFixture(t)
	cfg := fx.config()
	cfg.Lease = time.Second // long enough to survive one slow renewal
	var running, calls atomic.Int32
	slow := func(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
		if running.Add(1) > 1 {
			t.Error("two handlers run at once")
		}
		defer running.Add(-1)
		calls.Add(1)
		for range 30 { // runs for three leases in total, but never leaves the transaction idle
			if _, err := tx.Exec(ctx, "SELECT pg_sleep(0.1)"); err != nil {
				return err
			}
		}
		return recordMessage(ctx, tx, m)
	}
	want := fx.pub.nextN(4, func(int) int { return 1 })
	fx.broker.send(events(want)...)
	fx.start(fx.inbox(cfg, slow))
	fx.start(fx.inbox(cfg, slow))
	fx.wantExactly(want)
	if n := calls.Load(); n != 4 {
		t.Errorf("the handler was called %d times for 4 messages", n)
	}
}

// A handler's outgoing messages are enqueued once, however often its input is delivered.
func TestDuplicateEnqueuesReplyOnce(t *testing.T) {
	t.Parallel()
	fx := newFixture(t)
	reply := func(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
		if err := recordMessage(ctx, tx, m); err != nil {
			return err
		}
		return outbox.Enqueue(ctx, tx, outbox.Message{Topic: "replies", Key: m.PartitionKey, Type: "reply.sent", Data: m.Data})
	}
	want := fx.pub.nextN(10, func(i int) int { return i % 3 })
	fx.broker.send(events(want)...)
	fx.broker.send(events(want)...)
	in := fx.inbox(fx.config(), reply)
	fx.start(in)
	fx.wantExactly(want)
	fx.waitAcked()
	fx.exec("DELETE FROM daybook.outbox") // as if the replies had been published
	fx.broker.send(events(want)...)
	fx.waitAcked()
	if n := queryValue[int](fx, "SELECT count(*)::int FROM daybook.outbox"); n != 0 {
		t.Errorf("%d replies were sent again", n)
	}
}

func TestFailingMessageBlocksItsKey(t *testing.T) {
	t.Parallel()
	fx := newFixture(t)
	var broken atomic.Bool
	broken.Store(true)
	bad := fx.pub.next(3)
	handler := func(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
		if broken.Load() && m.Position.Ordinal() == bad.position {
			return errors.New("no such article")
		}
		return recordMessage(ctx, tx, m)
	}
	cfg := fx.config()
	cfg.Attempts = 1000
	rest := fx.pub.nextN(40, func(i int) int { return 3 + 8*(i%2) }) // two keys of one partition
	fx.broker.send(bad.event())
	fx.broker.send(events(rest)...)
	fx.start(fx.inbox(cfg, handler))
	fx.waitApplied(20)
	fx.waitAcked()
	if n := queryValue[int](fx, "SELECT count(*)::int FROM applied WHERE key = $1", bad.key); n != 0 {
		t.Errorf("%d messages overtook the failed one, want 0", n)
	}
	broken.Store(false)
	fx.wantExactly(append([]*logEntry{bad}, rest...))
}

func TestUnreadableMessagesBecomeDeadLetters(t *testing.T) {
	t.Parallel()
	fx := newFixture(t)
	foreign := message.NewMessage("not-ours", []byte("hello\x00"))
	foreign.Metadata.Set("x", "y")
	broken := fx.pub.next(1).event()
	broken.Metadata[outbox.HeaderPosition] = "07"
	fx.pub.tails[1], fx.pub.position = 0, 0
	other := fx.pub.next(2).event()
	other.Metadata[outbox.HeaderTopic] = "other"
	fx.pub.tails[2] = 0
	want := fx.pub.nextN(20, func(i int) int { return i })
	fx.broker.send(foreign, broken, other, foreign)
	fx.broker.send(events(want)...)
	in := fx.inbox(fx.config(), recordMessage)
	fx.start(in)
	fx.waitApplied(len(want))
	fx.waitAcked()
	if n := queryValue[int](fx, "SELECT count(*)::int FROM daybook.letters WHERE state = 'parked' AND kind = 'permanent'"); n != 3 {
		t.Errorf("got %d dead letters, want 3", n)
	}
	if data := queryValue[[]byte](fx, "SELECT data FROM daybook.letters WHERE attempts = 2"); string(data) != "hello\x00" {
		t.Errorf("the duplicated message is stored as %q, want its original payload", data)
	}
	if !in.Health(t.Context()).Ready {
		t.Error("Health is not ready, want ready")
	}
	// Each unreadable message has its own parked key, so that package deadletter can act on it.
	if n := queryValue[int](fx, "SELECT count(*)::int FROM daybook.parked WHERE topic = $1 AND state = 'parked' AND queued = 0", unreadableTopic); n != 3 {
		t.Errorf("got %d parked keys, want 3", n)
	}
}
