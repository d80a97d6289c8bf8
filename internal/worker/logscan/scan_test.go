package logscan

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/daybook-go/daybook/eventstore"
)

var allTypes = []string{"a", "b", "c"}

// fakeLog has the types in turn. A read takes a millisecond. An event's Version is the log's era at the time of its read.
type fakeLog struct {
	length    int64
	data      []byte
	era, read atomic.Int64
}

func typeAt(position int64) string { return allTypes[position%3] }

func (l *fakeLog) ReadPage(_ context.Context, after eventstore.Position, f eventstore.Filter, limit int) (eventstore.Page, error) {
	page := eventstore.Page{Through: after}
	era := eventstore.Version(l.era.Load())
	time.Sleep(time.Millisecond)
	for at := after.Ordinal() + 1; at <= l.length && len(page.Events) < limit; at++ {
		if page.Through = eventstore.PositionAt(at); slices.Contains(f.Types, typeAt(at)) {
			data := eventstore.EventData{Type: typeAt(at), Data: l.data}
			page.Events = append(page.Events, eventstore.RecordedEvent{EventData: data, Position: page.Through, Version: era})
		}
	}
	l.read.Add(int64(len(page.Events)))
	return page, nil
}

// ride takes r to the end of the log, and checks that it gets exactly its events. Each page costs it some work.
func ride(t *testing.T, r *Rider, log *fakeLog, limit int, work time.Duration) {
	defer r.Leave()
	for at := r.at; at < log.length; time.Sleep(work) {
		part, err := r.Next(t.Context(), limit)
		var got, want []int64
		for _, e := range part.Events {
			got = append(got, e.Position.Ordinal())
		}
		for at < part.Through.Ordinal() {
			if at++; slices.Contains(r.types, typeAt(at)) {
				want = append(want, at)
			}
		}
		if err != nil || len(got) > limit || !slices.Equal(got, want) {
			t.Errorf("the rider of %v got %v and %v, want %v", r.types, got, err, want)
			return
		}
	}
}

func TestRidersGetTheirOwnEventsFromOneRead(t *testing.T) {
	for seed := range uint64(5) {
		synctest.Test(t, func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 0))
			log := &fakeLog{length: 10_000}
			var scan Scan
			var riders sync.WaitGroup
			for range 10 {
				from := random.IntN(3)
				r := scan.Join(log, eventstore.PositionAt(random.Int64N(100)), allTypes[from:from+1+random.IntN(3-from)])
				limit := 40 + random.IntN(20)
				work := time.Duration(500+random.IntN(1000)) * time.Microsecond
				riders.Go(func() { ride(t, r, log, limit, work) })
				time.Sleep(time.Duration(random.IntN(2000)) * time.Microsecond)
			}
			riders.Wait()
			if read := log.read.Load(); read > log.length*3/2 || len(scan.pages) > 0 {
				t.Errorf("seed %d: %d events of %d were read, and %d pages are left", seed, read, log.length, len(scan.pages))
			}
		})
	}
}

func TestRiderGetsNothingThatWasReadBeforeItJoined(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := &fakeLog{length: 100}
		var scan Scan
		first := scan.Join(log, eventstore.Position{}, allTypes)
		scan.Join(log, eventstore.Position{}, allTypes) // it keeps the pages in the scan
		var reading sync.WaitGroup
		reading.Go(func() {
			for range 2 {
				if _, err := first.Next(t.Context(), 10); err != nil {
					t.Error(err)
				}
			}
		})
		time.Sleep(1500 * time.Microsecond) // one page is complete, and one is being read
		log.era.Add(1)
		late := scan.Join(log, eventstore.Position{}, allTypes)
		for range 2 {
			if part, err := late.Next(t.Context(), 10); err != nil || part.Events[0].Version != 1 {
				t.Errorf("got the error %v, or a page from before the rider has joined", err)
			}
		}
		reading.Wait()
	})
}

func TestStalledRiderHoldsNeitherOthersNorMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := &fakeLog{length: 5000, data: make([]byte, 100<<10)}
		var scan Scan
		stalled := scan.Join(log, eventstore.Position{}, allTypes)
		began := time.Now()
		ride(t, scan.Join(log, eventstore.Position{}, allTypes), log, 10, 0)
		if took := time.Since(began); took > patience+time.Second {
			t.Errorf("the other rider took %v of simulated time", took)
		}
		if len(scan.pages) > maxBytes/(1000<<10)+1 {
			t.Errorf("the scan holds %d pages of 1,000 KiB", len(scan.pages))
		}
		ride(t, stalled, log, 10, 0)
	})
}

func TestSlowRiderDoesNotSetThePace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := &fakeLog{length: 5000}
		var scan Scan
		slow := scan.Join(log, eventstore.Position{}, allTypes)
		var riding sync.WaitGroup
		riding.Go(func() { ride(t, slow, log, 10, 100*time.Millisecond) })
		began := time.Now()
		ride(t, scan.Join(log, eventstore.Position{}, allTypes), log, 10, 0)
		if took := time.Since(began); took > time.Second {
			t.Errorf("the quick rider took %v of simulated time, and would take 500 ms alone", took)
		}
		riding.Wait()
	})
}

// brokenLog fails each read after some time.
type brokenLog struct{ after time.Duration }

var errBroken = errors.New("broken")

func (l brokenLog) ReadPage(context.Context, eventstore.Position, eventstore.Filter, int) (eventstore.Page, error) {
	time.Sleep(l.after)
	return eventstore.Page{}, errBroken
}

func TestFailedOrHungReadConcernsOnlyItsRider(t *testing.T) {
	for _, after := range []time.Duration{time.Millisecond, time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			log := &fakeLog{length: 100}
			var scan Scan
			unlucky := scan.Join(brokenLog{after}, eventstore.Position{}, allTypes)
			other := scan.Join(log, eventstore.Position{}, allTypes)
			var reading sync.WaitGroup
			reading.Go(func() {
				defer unlucky.Leave()
				if _, err := unlucky.Next(t.Context(), 10); !errors.Is(err, errBroken) {
					t.Errorf("got %v, want the error of the read", err)
				}
			})
			synctest.Wait()
			began := time.Now()
			if ride(t, other, log, 10, 0); time.Since(began) > 2*patience {
				t.Errorf("the other rider took %v of simulated time", time.Since(began))
			}
			reading.Wait()
		})
	}
}
