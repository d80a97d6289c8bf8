package inboxworker

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/inbox"
)

// failureRecorder is an observer that records failures.
type failureRecorder struct {
	eventstore.NopObserver
	mu  sync.Mutex
	all []error
}

func (f *failureRecorder) ObserveFailure(o eventstore.FailureObservation) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.all = append(f.all, o.Err)
}

func (f *failureRecorder) gaps() (gaps []*inbox.GapError) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, err := range f.all {
		var gap *inbox.GapError
		if errors.As(err, &gap) {
			gaps = append(gaps, gap)
		}
	}
	return gaps
}

// The broker loses a message. The later messages of its partition, ten times HoldAtMost, are stored and acknowledged.
// Other partitions continue, and the gap is reported. When the message finally arrives, all are applied in order.
func TestGapBlocksOnlyItsPartition(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newFixture(t)
	fx.broker.prefetch = 200
	cfg := fx.config()
	cfg.HoldAtMost, cfg.GapAfter, cfg.HoldFor = 20, 100*time.Millisecond, time.Hour
	// Freeze the clock during delivery. Concurrent deliveries are reordered, and a slow one would be reported as
	// another gap.
	var delivered atomic.Bool
	began := time.Now()
	cfg.Clock = func() time.Time {
		if delivered.Load() {
			return time.Now()
		}
		return began
	}
	var seen failureRecorder
	var log strings.Builder
	cfg.Observer, cfg.Logger = &seen, slog.New(slog.NewTextHandler(&log, nil))
	lost := fx.pub.next(1)
	behind := fx.pub.nextN(200, func(i int) int { return 1 + 8*(i%5) })
	others := fx.pub.nextN(100, func(i int) int { return 2 + i%4 })
	fx.broker.send(events(behind)...)
	fx.broker.send(events(others)...)
	in := fx.inbox(cfg, recordMessage)
	stop := fx.start(in)
	fx.waitApplied(len(others))
	fx.waitAcked()
	if n := queryValue[int](fx, "SELECT count(*)::int FROM daybook.held WHERE topic = 'gap'"); n != len(behind) {
		t.Errorf("%d messages are stored, want %d", n, len(behind))
	}
	delivered.Store(true)
	fx.eventually("the gap is reported", func() bool { return len(seen.gaps()) == 1 })
	gap := seen.gaps()[0]
	if gap.Partition != 1 || !gap.Applied.IsZero() || gap.Missing.Ordinal() != lost.position {
		t.Errorf("got %v, want a gap in partition 1 up to the lost message", gap)
	}
	if h := in.Health(context.Background()); h.Ready || h.State != "gap" || !strings.Contains(h.Reason, "partition 1") {
		t.Errorf("Health = %+v, want a gap in partition 1", h)
	}
	if gaps := in.Lag().Gaps; len(gaps) != 1 {
		t.Errorf("Lag().Gaps = %v, want 1 gap", gaps)
	}
	if n := queryValue[int](fx, "SELECT count(*)::int FROM applied"); n != len(others) {
		t.Errorf("%d messages are applied, want %d", n, len(others))
	}
	stop()
	if n := strings.Count(log.String(), "inbox has a gap"); n != 1 {
		t.Errorf("got %d log records about the gap, want 1", n)
	}

	in = fx.inbox(cfg, recordMessage) // a new worker loads the gap from the database
	fx.start(in)
	fx.eventually("the new worker reports the gap", func() bool { return in.Health(context.Background()).State == "gap" })
	fx.broker.send(lost.event())
	fx.wantExactly(append(append([]*logEntry{lost}, behind...), others...))
	fx.eventually("the inbox is ready", func() bool { return in.Health(context.Background()).Ready })
}

// A gap is reported regardless of which two clock readings its deadline falls between. The clock advances by one tick
// per reading and lies in the past, so the inbox never sleeps.
func TestGapAlarmDueBetweenTwoClockReadings(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for offset := range 6 {
		fx := newFixture(t)
		cfg := fx.config()
		var ticks atomic.Int64
		past := time.Now().Add(-time.Hour)
		cfg.Clock = func() time.Time { return past.Add(time.Duration(ticks.Add(1)) * time.Millisecond) }
		cfg.HoldFor, cfg.GapAfter = time.Millisecond, time.Duration(300+offset)*time.Millisecond
		fx.pub.next(1) // lost
		fx.broker.send(fx.pub.next(1).event())
		in := fx.inbox(cfg, recordMessage)
		stop := fx.start(in)
		fx.eventually("the gap is reported", func() bool { return len(in.Lag().Gaps) == 1 })
		stop()
	}
}

// AcceptGap skips the missing messages, and they are dropped if they arrive later.
func TestAcceptGap(t *testing.T) {
	t.Parallel()
	fx := newFixture(t)
	cfg := fx.config()
	cfg.GapAfter = 50 * time.Millisecond
	in := fx.inbox(cfg, recordMessage)
	fx.start(in)
	first := fx.pub.nextN(5, func(int) int { return 3 })
	lost := fx.pub.nextN(2, func(int) int { return 3 })
	behind := fx.pub.nextN(5, func(int) int { return 3 })
	fx.broker.send(events(first)...)
	fx.waitApplied(len(first))
	fx.broker.send(events(behind)...)
	fx.waitAcked()
	fx.eventually("the gap is seen", func() bool { return in.Health(context.Background()).State == "gap" })
	ctx, ref := t.Context(), inbox.Ref{Name: "stock"}
	if _, _, err := inbox.AcceptGap(ctx, fx.pool, ref, 3, inbox.By{Actor: "ann"}); err == nil {
		t.Error("a gap was accepted without a reason")
	}
	if _, _, err := inbox.AcceptGap(ctx, fx.pool, ref, 4, inbox.By{Actor: "ann", Reason: "why not"}); !errors.Is(err, inbox.ErrNoGap) {
		t.Errorf("partition without a gap: got %v, want ErrNoGap", err)
	}
	if _, _, err := inbox.AcceptGap(ctx, fx.pool, ref, 99, inbox.By{Actor: "ann", Reason: "why not"}); err == nil || errors.Is(err, inbox.ErrNoGap) {
		t.Errorf("unknown partition: got %v, want an error other than ErrNoGap", err)
	}
	if _, _, err := inbox.AcceptGap(ctx, fx.pool, inbox.Ref{Name: "other"}, 3, inbox.By{Actor: "ann", Reason: "why not"}); err == nil || errors.Is(err, inbox.ErrNoGap) {
		t.Errorf("unknown inbox: got %v, want an error other than ErrNoGap", err)
	}
	from, upTo, err := inbox.AcceptGap(ctx, fx.pool, ref, 3, inbox.By{Actor: "ann", Reason: "the topic was purged"})
	if err != nil || from.Ordinal() != first[4].position || upTo.Ordinal() != lost[1].position {
		t.Fatalf("AcceptGap = %s, %s, %v; want the range of the lost messages", from, upTo, err)
	}
	fx.wantExactly(append(first, behind...))
	fx.eventually("the inbox is ready", func() bool { return in.Health(context.Background()).Ready })
	fx.broker.send(events(lost)...)
	fx.waitAcked()
	fx.wantExactly(append(first, behind...))
	if n := queryValue[int](fx, "SELECT count(*)::int FROM daybook.letter_actions WHERE actor = 'ann' AND what = 'accept gap' AND reason LIKE 'the topic was purged%'"); n != 1 {
		t.Errorf("got %d audit records, want 1", n)
	}
}

// Rebase moves an inbox past messages that the broker no longer has, but never backwards.
func TestRebase(t *testing.T) {
	t.Parallel()
	fx := newFixture(t)
	in := fx.inbox(fx.config(), recordMessage)
	fx.start(in)
	fx.pub.nextN(30, func(i int) int { return i % 8 })
	at := fx.pub.position
	want := fx.pub.nextN(30, func(i int) int { return i % 8 })
	fx.broker.send(events(want)...)
	fx.waitAcked()
	by := inbox.By{Actor: "ann", Reason: "filled from an export"}
	if err := inbox.Rebase(t.Context(), fx.pool, inbox.Ref{Name: "stock"}, inbox.Base{Partition: inbox.AllPartitions, Position: eventstore.PositionAt(at)}, by); err != nil {
		t.Fatal(err)
	}
	fx.wantExactly(want)
	if err := inbox.Rebase(t.Context(), fx.pool, inbox.Ref{Name: "stock"}, inbox.Base{Partition: 0, Position: eventstore.PositionAt(1)}, by); err == nil {
		t.Error("Rebase moved the checkpoint backwards without an epoch")
	}
}

// After the publishing store is restored, the inbox stops and names the remedy. It continues after Rebase, and drops
// late messages of the old epoch.
func TestNewEpochStopsInboxUntilRebase(t *testing.T) {
	t.Parallel()
	fx := newFixture(t)
	in := fx.inbox(fx.config(), recordMessage)
	stop := fx.start(in)
	first := fx.pub.nextN(20, func(i int) int { return i % 8 })
	fx.broker.send(events(first)...)
	fx.wantExactly(first)
	old := *fx.pub
	restored := newPublisher(8)
	restored.position, restored.tails = first[9].position, make([]int64, 8)
	for _, m := range first[:10] {
		restored.tails[m.partition] = m.position
	}
	second := restored.nextN(20, func(i int) int { return i % 8 })
	fx.broker.send(events(second)...)
	fx.eventually("the inbox stops", func() bool { return in.Health(context.Background()).State == "stopped" })
	if h := in.Health(context.Background()); !strings.Contains(h.Reason, "inbox.Rebase") || !strings.Contains(h.Reason, restored.epoch.String()) {
		t.Errorf("Health = %+v, want the new epoch and inbox.Rebase in the reason", h)
	}
	stop()
	fx.exec("DELETE FROM applied WHERE position > $1", first[9].position) // revert the messages after the restore point
	err := inbox.Rebase(t.Context(), fx.pool, inbox.Ref{Name: "stock"}, inbox.Base{
		Partition: inbox.AllPartitions, Position: eventstore.PositionAt(first[9].position), Epoch: restored.epoch,
	}, inbox.By{Actor: "ann", Reason: "restored to yesterday"})
	if err != nil {
		t.Fatal(err)
	}
	var log livetest.LogBuffer
	cfg := fx.config()
	cfg.Logger = log.Logger()
	in = fx.inbox(cfg, recordMessage)
	fx.start(in)
	late := old.next(1)
	fx.broker.send(late.event())
	fx.waitAcked()
	fx.wantExactly(append(first[:10:10], second...))
	if n := in.Stats().Refused; n != 1 {
		t.Errorf("Stats().Refused = %d, want 1", n)
	}
	if got := log.String(); !strings.Contains(got, "epoch="+old.epoch.String()+" refused=1") {
		t.Errorf("got the log %q, want a warning about the earlier epoch", got)
	}
}

// With AtHead, a partition starts at its head message, not at an old message that arrives first.
func TestStartAtHead(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newFixture(t)
	cfg := fx.config()
	cfg.StartAt = inbox.AtHead
	before := fx.pub.nextN(16, func(i int) int { return i % 8 })
	fx.broker.send(events(before)...)
	for p := range 8 {
		fx.broker.send(fx.pub.head(p))
	}
	want := fx.pub.nextN(40, func(i int) int { return i % 8 })
	fx.broker.send(events(want)...)
	fx.start(fx.inbox(cfg, recordMessage))
	fx.wantExactly(want)
	fx.waitAcked()
}

// The broker duplicates, reorders and delays messages, while the worker restarts repeatedly.
func TestHostileBroker(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for _, seed := range seeds(3) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			fx := newFixture(t)
			fx.broker.prefetch = 4
			random := rand.New(rand.NewPCG(seed, 7))
			cfg := fx.config()
			cfg.HoldAtMost, cfg.BatchSize = 5, 7
			want := fx.pub.nextN(500, func(int) int { return random.IntN(40) })
			var sentFirst, later []*message.Message
			for _, m := range events(want) {
				if random.IntN(20) == 0 {
					later = append(later, m)
				} else {
					sentFirst = append(sentFirst, m)
				}
			}
			stop := fx.start(fx.inbox(cfg, recordMessage))
			for i, m := range shuffled(random, sentFirst, 12) {
				fx.broker.send(m)
				if i%100 == 99 {
					stop()
					stop = fx.start(fx.inbox(cfg, recordMessage))
				}
			}
			fx.waitAcked()
			fx.broker.send(shuffled(random, later, 12)...)
			fx.wantExactly(want)
			fx.waitAcked()
		})
	}
}

func TestStartAtHeadNeedsNoHeadForRecentMessages(t *testing.T) {
	t.Parallel()
	fx := newFixture(t)
	cfg := fx.config()
	cfg.StartAt = inbox.AtHead
	fx.broker.send(events(fx.pub.nextN(2, func(i int) int { return i }))...)
	want := fx.pub.nextN(9, func(i int) int { return i % 3 })
	for _, m := range events(want) {
		m.Metadata[outbox.HeaderTime] = time.Now().Add(time.Hour).Format(time.RFC3339)
		fx.broker.send(m)
	}
	fx.start(fx.inbox(cfg, recordMessage))
	fx.wantExactly(want)
	fx.waitAcked()
}
