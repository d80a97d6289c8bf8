package logscan

import (
	"context"
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/jackc/pgx/v5"
)

var allTypes = []string{"a", "b", "c"}

// fakeLog has the types in turn. A read takes a millisecond. An event's Version is the log's era at the time of its read.
type fakeLog struct {
	length    int64
	data      []byte
	era, read atomic.Int64
}

func typeAt(position int64) string { return allTypes[position%3] }

// fakeRows returns rows of [eventlog.BlockSQL] up to the column of the version.
type fakeRows struct {
	pgx.Rows
	rows [][][]byte // the first is the current one
}

func (r *fakeRows) Next() bool          { r.rows = r.rows[1:]; return len(r.rows) > 0 }
func (r *fakeRows) RawValues() [][]byte { return r.rows[0] }
func (r *fakeRows) Err() error          { return nil }
func (r *fakeRows) Close()              {}

func (l *fakeLog) ReadBlock(ctx context.Context, after, upTo int64, types []string, _ eventlog.Needs, limit int) (*eventlog.Block, error) {
	if delay, broken := ctx.Value(breaksAfter{}).(time.Duration); broken {
		time.Sleep(delay)
		return nil, errBroken
	}
	bigint := func(n int64) []byte { return binary.BigEndian.AppendUint64(nil, uint64(n)) }
	era, rows := bigint(l.era.Load()), &fakeRows{rows: make([][][]byte, 1)}
	time.Sleep(time.Millisecond)
	for at := after + 1; at <= l.length && len(rows.rows) <= limit; at++ {
		if len(types) == 0 || slices.Contains(types, typeAt(at)) {
			rows.rows = append(rows.rows, [][]byte{bigint(at), []byte(typeAt(at)), l.data, nil, nil, nil, []byte("thing-1"), nil, era})
			l.read.Add(1)
		}
	}
	return eventlog.CollectBlock(rows, min(upTo, l.length), limit)
}

func newScan(log *fakeLog, batch int) *Scan {
	return &Scan{Source: log, Batch: batch}
}

// ride takes r to the end of the log, and checks that it gets exactly its events. Each page costs it some work.
func ride(t *testing.T, r *Rider, log *fakeLog, work time.Duration) {
	defer r.Leave()
	for at := r.at; at < log.length; time.Sleep(work) {
		part, err := r.Next(t.Context(), at)
		var got, want []int64
		for _, i := range part.Indexes {
			got = append(got, part.Block.Positions[i])
		}
		for at < part.Through {
			if at++; slices.Contains(r.types, typeAt(at)) {
				want = append(want, at)
			}
		}
		if err != nil || !slices.Equal(got, want) {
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
			scan := newScan(log, 3)
			var riders sync.WaitGroup
			for range 10 {
				from := random.IntN(3)
				r := scan.Join(random.Int64N(20), allTypes[from:from+1+random.IntN(3-from)], 0)
				work := time.Duration(500+random.IntN(1000)) * time.Microsecond
				riders.Go(func() { ride(t, r, log, work) })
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
		scan := newScan(log, 3)
		first := scan.Join(0, allTypes, 0)
		scan.Join(0, allTypes, 0) // it keeps the pages in the scan
		var reading sync.WaitGroup
		reading.Go(func() {
			for range 2 {
				if _, err := first.Next(t.Context(), first.at); err != nil {
					t.Error(err)
				}
			}
		})
		time.Sleep(1500 * time.Microsecond) // one page is complete, and one is being read
		log.era.Add(1)
		late := scan.Join(0, allTypes, 0)
		for range 2 {
			part, err := late.Next(t.Context(), late.at)
			var e eventstore.RecordedEvent
			if err != nil || part.Block.Details(0, &e) != nil || e.Version != 1 {
				t.Errorf("got the error %v, or a page from before the rider has joined", err)
			}
		}
		reading.Wait()
	})
}

func TestStalledRiderHoldsNeitherOthersNorMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := &fakeLog{length: 600, data: make([]byte, 100<<10)}
		scan := newScan(log, 3)
		stalled := scan.Join(0, allTypes, 0)
		began := time.Now()
		ride(t, scan.Join(0, allTypes, 0), log, 0)
		if took := time.Since(began); took > patience+time.Second {
			t.Errorf("the other rider took %v of simulated time", took)
		}
		if len(scan.pages) > maxBytes/(1000<<10)+1 {
			t.Errorf("the scan holds %d pages of 1,000 KiB", len(scan.pages))
		}
		ride(t, stalled, log, 0)
	})
}

func TestPagesShrinkForLargeEventsAndLeaveOutUnwantedOnes(t *testing.T) {
	for _, log := range []*fakeLog{{length: 3000}, {length: 150, data: make([]byte, 1<<20)}} {
		synctest.Test(t, func(t *testing.T) {
			ride(t, newScan(log, 30).Join(0, allTypes[:1], 0), log, 0)
			if read := log.read.Load(); read > log.length/3+40 {
				t.Errorf("%d of %d events of %d bytes were read for a rider that needs a third", read, log.length, len(log.data))
			}
		})
	}
}

func TestSlowRiderDoesNotSetThePace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := &fakeLog{length: 5000}
		scan := newScan(log, 3)
		slow := scan.Join(0, allTypes, 0)
		var riding sync.WaitGroup
		riding.Go(func() { ride(t, slow, log, 100*time.Millisecond) })
		began := time.Now()
		ride(t, scan.Join(0, allTypes, 0), log, 0)
		if took := time.Since(began); took > time.Second {
			t.Errorf("the quick rider took %v of simulated time, and would take 500 ms alone", took)
		}
		riding.Wait()
	})
}

// breaksAfter is the key of a context whose reads fail after some time.
type breaksAfter struct{}

var errBroken = errors.New("broken")

func TestFailedOrHungReadConcernsOnlyItsRider(t *testing.T) {
	for _, after := range []time.Duration{time.Millisecond, time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			log := &fakeLog{length: 100}
			scan := newScan(log, 3)
			unlucky := scan.Join(0, allTypes, 0)
			other := scan.Join(0, allTypes, 0)
			var reading sync.WaitGroup
			reading.Go(func() {
				defer unlucky.Leave()
				if _, err := unlucky.Next(context.WithValue(t.Context(), breaksAfter{}, after), 0); !errors.Is(err, errBroken) {
					t.Errorf("got %v, want the error of the read", err)
				}
			})
			synctest.Wait()
			began := time.Now()
			if ride(t, other, log, 0); time.Since(began) > 2*patience {
				t.Errorf("the other rider took %v of simulated time", time.Since(began))
			}
			reading.Wait()
		})
	}
}
