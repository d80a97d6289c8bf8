package delivery

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/command/protocol"
)

// lockableRows counts reads, and holds them back while it is locked.
type lockableRows struct {
	Rows
	sync.RWMutex
	reads atomic.Int64
}

func (r *lockableRows) ReadPage(ctx context.Context, q protocol.OutboxQuery) (protocol.OutboxPage, error) {
	r.RLock()
	defer r.RUnlock()
	r.reads.Add(1)
	return r.Rows.ReadPage(ctx, q)
}

func TestOnlyABusyRelayPausesBetweenReads(t *testing.T) {
	t.Parallel()
	w := newRelayFixture(t)
	rows := &lockableRows{Rows: w.store.Outbox()}
	start := func() (stop func()) {
		r, err := NewRelay(w.pool, rows, new(recordingBroker), Config{tick: 24 * time.Hour})
		if err != nil {
			t.Fatal(err)
		}
		return w.start(r)
	}
	// A pause would keep the next step from ever being published.
	oneByOne := func(commits int) {
		for range commits {
			w.append("routed", "a", 2*busyCommits)
			w.waitPublished()
		}
	}
	burst := func() {
		rows.Lock()
		for range busyCommits {
			w.append("routed", "a", 1)
		}
		w.head()
		rows.Unlock()
		w.waitPublished()
	}

	stop := start()
	oneByOne(busyCommits - 1)
	burst()
	reads := rows.reads.Load()
	for range 20 {
		w.append("routed", "a", 1)
	}
	if n := rows.reads.Load() - reads; n != 0 {
		t.Errorf("the busy relay read %d times before its pause ended, want 0", n)
	}
	stop()

	// Projections and sagas may wait for a subscription's messages, also while only other topics are busy.
	w.exec("INSERT INTO daybook.consumers (consumer, version, kind) VALUES ('c', 1, 'projection')")
	w.exec("INSERT INTO daybook.subscribers (topic, group_name, consumer, version) VALUES ('quiet', 'g', 'c', 1)")
	start()
	oneByOne(1)
	burst()
	w.send(1, "quiet", 0)
	w.waitPublished()
}

func TestReadPace(t *testing.T) {
	t.Parallel()
	const length = 10 * time.Second
	for _, c := range []struct {
		name string
		// The writer commits at this interval. If it waits, the interval begins when its last message has been read.
		every                time.Duration
		waits                bool
		maxReads, maxDelayed int
	}{
		{"steady writer", time.Millisecond, false, 505, 10_020},
		{"occasional writer", 11 * time.Millisecond, false, 910, 0},
		{"writer that waits for each message", time.Millisecond, true, 10_000, 20},
	} {
		p := readPace{tick: defaultTick}
		start := backoff.NextTick(time.Now(), defaultTick) // the result depends on where in a tick the writer begins
		reads := 0
		delayed := 0
		for now, next := start, start; now.Sub(start) < length; reads++ {
			now = now.Add(p.pause(now))
			if now.Before(next) {
				now = next
			}
			var page []eventstore.OutboxMessage
			for !next.After(now) {
				page = append(page, eventstore.OutboxMessage{RecordedEvent: eventstore.RecordedEvent{RecordedAt: next}})
				if delay := now.Sub(next); delay > defaultTick {
					t.Fatalf("%s: a message waited %v, want at most %v", c.name, delay, defaultTick)
				} else if delay > 0 {
					delayed++
				}
				if c.waits {
					next = now
				}
				next = next.Add(c.every)
			}
			p.observe(now, page, true)
		}
		if reads > c.maxReads+1 || delayed > c.maxDelayed {
			t.Errorf("%s: got %d reads and %d delayed messages, want at most %d and %d", c.name, reads, delayed, c.maxReads, c.maxDelayed)
		}
	}
}
