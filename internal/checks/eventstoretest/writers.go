package eventstoretest

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// newSeed returns a random seed and logs it.
func newSeed(t testing.TB) uint64 {
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	return seed
}

// ackLog records the events of successful appends, for comparison with the stored log.
type ackLog struct {
	mu     sync.Mutex
	stored map[uuid.UUID]location // by event ID
}

type location struct {
	stream  eventstore.StreamID
	version eventstore.Version
}

func (l *ackLog) acknowledge(writes []eventstore.Write, result eventstore.AppendResult) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, w := range writes {
		first := result.Versions[w.Stream] - eventstore.Version(len(w.Events))
		for i, e := range w.Events {
			l.stored[e.ID] = location{w.Stream, first + eventstore.Version(i+1)}
		}
	}
}

// compare fails the test unless log holds exactly the acknowledged events, at the acknowledged versions.
func (l *ackLog) compare(t *testing.T, log []eventstore.RecordedEvent) {
	t.Helper()
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(log) != len(l.stored) {
		t.Errorf("%d events are stored, %d were acknowledged", len(log), len(l.stored))
	}
	for _, e := range log {
		if want, known := l.stored[e.ID]; !known || want != (location{e.Stream, e.Version}) {
			t.Errorf("stream %q version %d at %s was acknowledged as %q version %d", e.Stream, e.Version, e.Position, want.stream, want.version)
			return
		}
	}
}

// randomAppend returns writes and checks for a random selection of streams, in random order. Exact expected versions
// come from known, the versions that the writer last saw, so some hold and some conflict.
func randomAppend(r *rand.Rand, streams []eventstore.StreamID, known map[eventstore.StreamID]eventstore.Version) []eventstore.Write {
	var writes []eventstore.Write
	for _, i := range r.Perm(len(streams))[:1+r.IntN(min(4, len(streams)))] {
		id := streams[i]
		expected := eventstore.AnyVersion
		switch r.IntN(4) {
		case 0:
			expected = eventstore.Exactly(known[id])
		case 1:
			if known[id] > 0 {
				expected = eventstore.StreamExists
			}
		}
		writes = append(writes, eventstore.To(id, expected, eventsWithIDs(r.IntN(4))...)) // without events, the write is a check
	}
	return writes
}

// testManyWriters has 64 writers append to 8 streams, several streams at a time and in random order. Appends may
// conflict, but must not return a deadlock, a timeout or any other error.
func testManyWriters(t *testing.T, open Open) {
	store := open(t)
	seed := newSeed(t)
	streams := make([]eventstore.StreamID, 8)
	for i := range streams {
		streams[i] = newStream("many")
	}
	acks := &ackLog{stored: map[uuid.UUID]location{}}
	// Run for 30 seconds at full size, but cap the appends so that Check can still read the log of a fast store.
	maxAppends, until := reducedRounds(2_000), time.Now().Add(testscale.Duration(30*time.Second))
	var conflicts, successes atomic.Int64
	runConcurrently(t, 64, func(w int) error {
		r := rand.New(rand.NewPCG(seed, uint64(w)))
		known := map[eventstore.StreamID]eventstore.Version{}
		for i := 0; i < maxAppends && time.Now().Before(until); i++ {
			writes := randomAppend(r, streams, known)
			result, err := store.Append(context.Background(), writes...)
			var conflict *eventstore.ConflictError
			switch {
			case err == nil:
				successes.Add(1)
				acks.acknowledge(writes, result)
				maps.Copy(known, result.Versions)
			case errors.As(err, &conflict):
				conflicts.Add(1)
				known[conflict.Stream] = conflict.Actual
			default:
				return err
			}
		}
		return nil
	})
	if successes.Load() == 0 {
		t.Error("no append succeeded")
	}
	t.Logf("%d appends stored, %d conflicts", successes.Load(), conflicts.Load())
	acks.compare(t, readAll(t, store, eventstore.Position{}, eventstore.Filter{}))
}

// testWatched checks that ReadAll readers see every event once and in order during concurrent appends.
func testWatched(t *testing.T, open Open) {
	store := open(t)
	seed := newSeed(t)
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	watcher := NewWatcher()
	watcher.Watch(ctx, "whole", ReadingAll(store, eventstore.Filter{}))
	watcher.Watch(ctx, "small pages", ReadingAll(store, eventstore.Filter{Limit: 3}))
	watcher.WatchFiltered(ctx, "filtered", ReadingAll(store, eventstore.Filter{Types: []string{"watched.even"}, Limit: 7}), func(e eventstore.RecordedEvent) bool {
		return e.Type == "watched.even"
	})
	runConcurrently(t, 16, func(w int) error {
		r := rand.New(rand.NewPCG(seed, uint64(w)))
		for i := range reducedRounds(200) {
			list := make([]eventstore.EventData, 1+r.IntN(4))
			for k := range list {
				list[k] = event([]string{"watched.even", "watched.odd"}[k%2], fmt.Sprint(i))
			}
			if _, err := store.Append(ctx,
				eventstore.To(newStream("watched"), eventstore.NoStream, list[0]),
				eventstore.To(eventstore.NewStreamID("watched", fmt.Sprint(w%4)), eventstore.AnyVersion, list[1:]...)); err != nil {
				return err
			}
		}
		return nil
	})
	wantCleanReports(t, store, watcher, stop)
}

// wantCleanReports stops the watcher's readers at the end of the log, and checks that each saw its events correctly.
func wantCleanReports(t *testing.T, store eventstore.Store, watcher *Watcher, stop context.CancelFunc) {
	t.Helper()
	finished, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	for _, report := range watcher.Finish(finished, stop, readAll(t, store, eventstore.Position{}, eventstore.Filter{})) {
		if !report.Clean() {
			t.Error(report)
		}
		t.Log(report)
	}
}
