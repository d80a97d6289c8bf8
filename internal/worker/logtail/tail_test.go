package logtail

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/protocol"
)

// fakeLog is a log with one event per position. It counts its reads and the rows that they return.
type fakeLog struct {
	Tail
	lock        sync.Mutex
	types       []string
	payload     string
	head        int64
	heldBack    int64 // the number of committed events beyond the safe head
	reads, rows int
	before      func(context.Context) error // replaces the next read, once
}

func newLog() *fakeLog {
	l := &fakeLog{payload: "data"}
	l.Read, l.Head = l.read, func() int64 {
		l.lock.Lock()
		defer l.lock.Unlock()
		return l.head
	}
	l.Final = func(_, last int64) {
		l.lock.Lock()
		defer l.lock.Unlock()
		l.head = max(l.head, last)
	}
	return l
}

// rest waits for as long as the follower of ctx sleeps.
func (l *fakeLog) rest(ctx context.Context, after int64) {
	_ = l.Wait(ctx, after, func(time.Duration) error { return nil }) // only next could fail
}

func (l *fakeLog) append(typ string, n int) {
	l.lock.Lock()
	defer l.lock.Unlock()
	l.types = append(l.types, slices.Repeat([]string{typ}, n)...)
}

func (l *fakeLog) read(ctx context.Context, after int64, f eventstore.Filter, limit int) (page protocol.Page, _ error) {
	if before := l.before; before != nil {
		l.before = nil
		return page, before(ctx)
	}
	defer l.EndReading(l.BeginReading(), l.highest())
	l.lock.Lock()
	defer l.lock.Unlock()
	if l.head = int64(len(l.types)) - l.heldBack; after > l.head {
		return page, eventstore.ErrHistory
	}
	for ; after < l.head && len(page.Events) < limit; after++ {
		if typ := l.types[after]; f.Types == nil || slices.Contains(f.Types, typ) {
			data := eventstore.EventData{Type: typ, Data: []byte(l.payload), Metadata: eventstore.Metadata{Headers: map[string]string{"h": "v"}}}
			page.Events = append(page.Events, eventstore.RecordedEvent{EventData: data, Position: eventstore.PositionAt(after + 1)})
		}
	}
	page.Through = eventstore.PositionAt(after)
	l.reads, l.rows = l.reads+1, l.rows+len(page.Events)
	return page, nil
}

type reader struct {
	t      *testing.T
	log    *fakeLog
	ctx    context.Context
	filter eventstore.Filter
	at     int64
}

func (l *fakeLog) follow(t *testing.T, types ...string) *reader {
	return &reader{t: t, log: l, ctx: Follow(t.Context()), filter: eventstore.Filter{Types: types}}
}

// join returns one follower per event type. Each has read the empty log.
func (l *fakeLog) join(t *testing.T, types ...string) (all []*reader) {
	for _, typ := range types {
		all = append(all, l.follow(t, typ))
	}
	for _, r := range slices.Concat(all, all) {
		r.next(1)
	}
	l.reads = 0
	return all
}

func (r *reader) next(limit int) []eventstore.RecordedEvent {
	page, err := r.log.ReadPage(r.ctx, r.at, r.filter, limit)
	if err != nil || len(page.Events) > limit {
		r.t.Errorf("got %d events for limit %d, error %v", len(page.Events), limit, err)
	}
	r.at = page.Through.Ordinal()
	return page.Events
}

func (r *reader) readTo(end int64, limit int) (events []eventstore.RecordedEvent) {
	for r.at < end {
		events = append(events, r.next(limit)...)
	}
	return events
}

func TestEventsAreReadOnceAndCopied(t *testing.T) {
	l := newLog()
	all := l.join(t, "a", "a", "b", "b")
	l.append("a", 5)
	l.append("b", 5)
	l.append("unselected", 5)
	for _, r := range all {
		events := r.readTo(15, 2)
		for _, e := range events {
			if string(e.Data) != "data" || e.Metadata.Headers["h"] != "v" {
				t.Fatalf("another follower changed %+v", e)
			}
			e.Data[0], e.Metadata.Headers["h"] = 'X', "X"
		}
		if len(events) != 5 {
			t.Errorf("got %d events, want 5", len(events))
		}
	}
	if l.reads != 1 || l.rows != 10 {
		t.Errorf("got %d reads of %d rows, want 1 of 10", l.reads, l.rows)
	}
	for _, r := range slices.Repeat(all, 3) {
		r.next(1)
	}
	if l.reads != 1+3 {
		t.Errorf("three rounds of polls took %d reads, want 3", l.reads-1)
	}
}

func TestLaggingFollowerReadsAloneAndRejoins(t *testing.T) {
	for _, c := range []struct{ events, size int }{{1000, 1}, {1, 1 << 20}} {
		l := newLog()
		l.payload = string(make([]byte, c.size))
		all := l.join(t, "a", "a")
		fast, slow := all[0], all[1]
		for range 12 {
			l.append("a", c.events)
			fast.readTo(int64(len(l.types)), 500)
			if n := len(l.buffer.events); n > maxEvents || n*c.size > maxBytes {
				t.Fatalf("%d events of %d bytes are buffered, which exceeds the limits", n, c.size)
			}
		}
		l.rows = 0
		if n := len(slow.readTo(fast.at, c.events)); n != 12*c.events || l.rows == 0 || l.rows > n/2 {
			t.Errorf("the lagging follower got %d events, %d of them from the database; want all, and some but at most half from the database", n, l.rows)
		}
	}
}

func TestLostHistoryIsNotServed(t *testing.T) {
	for name, next := range map[string]func(*reader) *reader{
		"new lease": func(r *reader) *reader { return r.log.follow(t, "a") },
		"reset":     func(r *reader) *reader { r.log.Reset(); return r },
		"no mark":   func(r *reader) *reader { r.ctx = t.Context(); return r },
	} {
		l := newLog()
		all := l.join(t, "a", "a")
		l.append("a", 1)
		all[0].readTo(1, 1)
		l.types[0] = "other"
		if events := next(all[1]).readTo(1, 1); len(events) > 0 {
			t.Errorf("%s: got the lost event", name)
		}
	}
}

func TestPositionBeyondTheLogIsAnError(t *testing.T) {
	for _, after := range []int64{1, 1 << 40} {
		if _, err := newLog().ReadPage(Follow(t.Context()), after, eventstore.Filter{}, 1); !errors.Is(err, eventstore.ErrHistory) {
			t.Errorf("read after %d: got %v, want ErrHistory", after, err)
		}
	}
}

func TestFailedOrHungFetchAffectsOnlyItsFollower(t *testing.T) {
	for _, hangs := range []time.Duration{time.Millisecond, time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			l := newLog()
			all := l.join(t, "a", "a")
			all[0].next(1)
			l.before = func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() }
			ctx, cancel := context.WithTimeout(all[0].ctx, hangs)
			defer cancel()
			go l.ReadPage(ctx, 0, all[0].filter, 1) //nolint:errcheck // it fails by design
			synctest.Wait()
			l.append("a", 1)
			began := time.Now()
			if n := len(all[1].readTo(1, 1)); n != 1 || time.Since(began) != min(hangs, fetchTimeout) {
				t.Errorf("got %d events after %v, want 1 as soon as the other fetch ends or times out", n, time.Since(began))
			}
		})
	}
}

func TestThrottledFollowerWakesOnlyForItsEvents(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLog()
		all := l.join(t, "busy", "rare")
		publish := func(typ string) {
			l.append(typ, 1)
			all[0].readTo(all[0].at+1, 1)
			synctest.Wait()
		}
		rare, began := all[1], time.Now()
		publish("busy")
		rare.next(1)
		woken := make(chan bool, 1)
		go func() { l.rest(rare.ctx, rare.at); woken <- true }()
		if publish("busy"); len(woken) > 0 {
			t.Error("the follower woke for an event that it does not select")
		}
		if publish("rare"); len(woken) == 0 || time.Since(began) > 0 {
			t.Error("the follower did not wake at once for an event that it selects")
		}
	})
}

func TestConcurrentFollowersSeeTheirEventsInOrder(t *testing.T) {
	const total = 3 * maxEvents
	l := newLog()
	var wg sync.WaitGroup
	for seed := range 6 {
		wg.Go(func() {
			random, r := rand.New(rand.NewPCG(uint64(seed), 0)), l.follow(t, fmt.Sprint(seed%3))
			want := int64(seed%3 + 1)
			for r.at < total {
				if random.IntN(200) == 0 {
					r.ctx = Follow(t.Context())
				}
				l.lock.Lock()
				l.types = append(l.types, slices.Repeat([]string{"0", "1", "2"}, min(random.IntN(20), (total-len(l.types))/3))...)
				l.lock.Unlock()
				for _, e := range r.next(1 + random.IntN(100)) {
					if e.Position.Ordinal() != want {
						t.Errorf("seed %d: position %s, want %d", seed, e.Position, want)
						return
					}
					want += 3
				}
			}
			if want <= total {
				t.Errorf("seed %d: position %d was skipped", seed, want)
			}
		})
	}
	wg.Wait()
}
