package logtail

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/worker/demand"
)

// begin draws the next position for an event with a message, and returns the function that passes it on.
func (l *fakeLog) begin() (commit func() bool) {
	m, _ := l.Mark()
	h := l.store("a", 1)
	e := eventstore.RecordedEvent{EventData: eventstore.EventData{Type: "a", Data: []byte(l.payload)}, Position: eventstore.PositionAt(h.Last)}
	c := Commit{After: h.Last - 1, Last: h.Last, Events: []eventstore.RecordedEvent{e}, Messages: []eventstore.OutboxMessage{{RecordedEvent: e, Topic: "t"}}}
	return func() bool { return l.PassOn(m, c, h) }
}

// relay returns the context of a relay of the partitions 0 to 15, which has read the log.
func (l *fakeLog) relay(t *testing.T) context.Context {
	ctx := FollowOutbox(t.Context(), demand.NewPace("relay"), PartitionRange(0, 15, 64))
	l.fromMemory(t, ctx, 0)
	return ctx
}

// fromMemory returns the positions of the messages that a relay gets without a query.
func (l *fakeLog) fromMemory(t *testing.T, ctx context.Context, after int64) (positions []int64) {
	q := protocol.OutboxQuery{Partition: protocol.AllPartitions, After: eventstore.PositionAt(after), Limit: 1000}
	page, err := l.ReadOutbox(ctx, q, func(bool) (protocol.OutboxPage, error) { return protocol.OutboxPage{Through: q.After}, nil })
	if err != nil {
		t.Error(err)
	}
	for _, m := range page.Messages {
		positions = append(positions, m.Position.Ordinal())
	}
	return positions
}

func TestOwnCommitWaitsForTheOnesBeforeIt(t *testing.T) {
	withPacedLog(t, func(t *testing.T, l *pacedLog) {
		relay, view := l.relay(t), l.join(t, "a")[0]
		first, second := l.begin(), l.begin()
		second()
		if got := slices.Concat(l.fromMemory(t, relay, 0), l.fromMemory(t, relay, 1)); len(got) > 0 || l.Head() != 0 {
			t.Fatalf("behind an open append: got the messages %v and the safe head %d", got, l.Head())
		}
		first()
		if got := l.fromMemory(t, relay, 0); !slices.Equal(got, []int64{1, 2}) || l.Head() != 2 {
			t.Errorf("got the messages %v and the safe head %d, want both commits", got, l.Head())
		}
		if events, reads := view.next(10), l.takeReads(); len(events) != 2 || reads != 0 {
			t.Errorf("got %d events in %d reads, want 2 from memory", len(events), reads)
		}
	})
}

func TestRelayQueriesCommitsThatMayBeGone(t *testing.T) {
	for name, change := range map[string]func(*testing.T, *pacedLog, *context.Context){
		"a failover":   func(_ *testing.T, l *pacedLog, _ *context.Context) { l.Reset() },
		"a new term":   func(t *testing.T, l *pacedLog, relay *context.Context) { *relay = l.relay(t) },
		"a long stall": func(*testing.T, *pacedLog, *context.Context) { time.Sleep(2 * maxOwnAge) },
	} {
		withPacedLog(t, func(t *testing.T, l *pacedLog) {
			relay := l.relay(t)
			l.begin()()
			running := l.begin()
			change(t, l, &relay)
			if running() && name != "a long stall" {
				t.Errorf("a commit that began before %s was passed on", name)
			}
			if got := l.fromMemory(t, relay, 0); len(got) > 0 {
				t.Errorf("after %s: got the messages %v from memory", name, got)
			}
		})
	}
}

func TestOwnCommitsAreBounded(t *testing.T) {
	for _, size := range []int{1, maxOwnBytes / 10} {
		withPacedLog(t, func(t *testing.T, l *pacedLog) {
			l.payload = string(make([]byte, size))
			l.relay(t)
			for range 2 * maxOwnCommits {
				l.begin()()
			}
			if b := l.buffer; len(b.own.list) > maxOwnCommits || b.own.bytes > maxOwnBytes || len(b.events) > 0 {
				t.Errorf("got %d commits of %d bytes, and %d events that nobody selects", len(b.own.list), b.own.bytes, len(b.events))
			}
		})
	}
}

func TestRelayWakesOnlyForItsPartitions(t *testing.T) {
	message := func(partition int) Hint {
		return Hint{Last: 2, Count: 1, Messages: PartitionRange(partition, partition, 64)}
	}
	for name, c := range map[string]struct {
		hint  Hint
		after time.Duration
	}{
		"its own":     {message(15), 0},
		"another's":   {message(16), demand.MaxRest},
		"unknown":     {Hint{Unknown: true}, 0},
		"after a gap": {Hint{Last: 3, Count: 1}, demand.QuickTick},
	} {
		withPacedLog(t, func(t *testing.T, l *pacedLog) {
			relay, began := l.relay(t), time.Now()
			l.begin()()
			l.fromMemory(t, relay, 0)
			slept := make(chan time.Duration)
			go func() {
				l.rest(relay, 1)
				slept <- time.Since(began)
			}()
			synctest.Wait()
			l.Announce(c.hint)
			if got := <-slept; got != c.after {
				t.Errorf("%s: the relay slept for %s, want %s", name, got, c.after)
			}
		})
	}
}

func TestRangeHasEachOfItsPartitions(t *testing.T) {
	for _, n := range []int{1, 3, 64, 100, 1024} {
		first, last := n/4, n/2
		for p := first; p <= last; p++ {
			if PartitionRange(first, last, n)&PartitionRange(p, p, n) == 0 {
				t.Errorf("the range from %d to %d of %d lacks %d", first, last, n, p)
			}
		}
	}
}
