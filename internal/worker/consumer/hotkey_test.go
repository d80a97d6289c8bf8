package consumer

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// hotKeyLoad is a workload in which most events have the same key. Events fail at random, and are redriven repeatedly
// while new ones arrive.
type hotKeyLoad struct {
	w            *world
	healthy      atomic.Bool // no further event fails
	expireLeases bool        // leases expire in the middle of batches
	slowEvery    int         // if expireLeases is set, one in this many events is slow
	appended     map[string]int
}

func (h *hotKeyLoad) handle(_ context.Context, tx pgx.Tx, e eventstore.RecordedEvent) error {
	if h.healthy.Load() {
		return nil
	}
	if h.expireLeases && rand.IntN(h.slowEvery) == 0 { // simulates a frozen owner
		<-time.After(rand.N(200 * time.Millisecond))
	}
	switch n := rand.IntN(60); {
	case n < 4:
		return fmt.Errorf("transient: %w", errBad)
	case n < 6:
		return errBad
	case n == 6:
		_, err := tx.Exec(context.Background(), "SELECT 1/0")
		return err
	}
	return nil
}

func (h *hotKeyLoad) classify(err error) eventstore.FailureKind {
	if strings.HasPrefix(err.Error(), "transient") {
		return eventstore.Transient
	}
	return eventstore.Permanent
}

// append appends n events, most of them with the hot key.
func (h *hotKeyLoad) append(n int) (at eventstore.Position) {
	for n > 0 {
		key := "hot"
		if rand.IntN(10) < 3 {
			key = fmt.Sprint("cool", rand.IntN(20))
		}
		var values []string
		for range min(n, 1+rand.IntN(20)) {
			h.appended[key]++
			values = append(values, fmt.Sprint(key, ":", h.appended[key]))
		}
		n -= len(values)
		at = h.w.append(key, values...)
	}
	return at
}

// countViolations counts the events that were applied out of order or twice, and those that were never applied.
func (h *hotKeyLoad) countViolations() (outOfOrder, missing int) {
	last := map[string]int{}
	for _, v := range h.w.appliedValues() {
		key, number, _ := strings.Cut(v, ":")
		n, _ := strconv.Atoi(number)
		if n != last[key]+1 {
			outOfOrder++
		}
		last[key] = max(last[key], n)
	}
	for key, n := range h.appended {
		missing += n - last[key]
	}
	return outOfOrder, missing
}

// forceTakeovers expires the lease repeatedly until done is closed.
func (h *hotKeyLoad) forceTakeovers(done chan struct{}) {
	for {
		select {
		case <-done:
			return
		case <-time.After(rand.N(100 * time.Millisecond)):
			h.w.exec("UPDATE daybook.segments SET expires_at = '-infinity' WHERE owner <> ''")
		}
	}
}

func (h *hotKeyLoad) epoch() int {
	return queryValue[int](h.w, "SELECT epoch::int FROM daybook.segments")
}

// run applies total events with the given number of workers, and waits until no key is blocked. If unfenced is set, it
// disables the fence and waits only for the checkpoint.
func (h *hotKeyLoad) run(workers, total int, unfenced bool) {
	h.w.handle = h.handle
	if unfenced { // accept the commits of replaced owners
		h.w.exec(`CREATE OR REPLACE FUNCTION daybook.commit_batch(p_consumer text, p_version int, p_segment int, p_epoch bigint, p_parked_rev bigint,
		    p_old_floor bigint, p_new_floor bigint, p_topics text[], p_partitions int[], p_old bigint[], p_new bigint[], p_raise boolean)
		  RETURNS void LANGUAGE sql AS 'UPDATE daybook.segments SET floor = greatest(floor, p_new_floor)'`)
	}
	var stops []func()
	for range workers {
		worker := h.w.worker(Config{
			BatchSize: 50, Classify: h.classify, RetryBase: 10 * time.Millisecond, RetryCap: 50 * time.Millisecond, Lease: time.Second,
		})
		stops = append(stops, h.w.run(worker))
	}
	done := make(chan struct{})
	var redriver sync.WaitGroup
	redriver.Go(func() {
		for {
			select {
			case <-done:
				return
			case <-time.After(300 * time.Millisecond):
				h.w.startRedrive(0, 0, 0, "state = 'parked'")
			}
		}
	})
	if h.expireLeases {
		redriver.Go(func() { h.forceTakeovers(done) })
	}
	var at eventstore.Position
	for left := total; left > 0; left -= 100 {
		at = h.append(min(left, 100))
		if unfenced {
			continue
		}
		h.w.eventually("the workers keep up", func() bool { return h.w.checkpoint() >= at.Ordinal()-1000 })
		if h.expireLeases {
			h.w.eventually("another owner takes over", func() bool { return h.epoch() > total/100-left/100 })
		}
	}
	h.w.waitForCheckpoint(at)
	h.healthy.Store(true)
	if !unfenced {
		h.w.eventually("all keys are released", func() bool { return queryValue[int](h.w, "SELECT count(*)::int FROM daybook.parked") == 0 })
	}
	close(done)
	redriver.Wait()
	for _, stop := range stops {
		stop()
	}
}

// The events of a hot key are applied once and in order despite failures and redrives, even if owners are replaced in
// the middle of batches.
func TestHotKey(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for name, workers := range map[string]int{"one owner": 1, "with takeovers": 2} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h := &hotKeyLoad{w: newWorld(t), appended: map[string]int{}, expireLeases: workers > 1, slowEvery: 100}
			h.run(workers, testscale.N(9000), false)
			if outOfOrder, missing := h.countViolations(); outOfOrder != 0 || missing != 0 {
				t.Errorf("got %d events out of order and %d never applied, want none", outOfOrder, missing)
			}
			letters := queryValue[int](h.w, "SELECT count(*)::int FROM daybook.letters")
			t.Logf("%d dead letters, %d owners", letters, h.epoch())
			if letters == 0 {
				t.Error("got no dead letters, so the test has not exercised retries")
			}
		})
	}
}

// Without the fence, the same workload is applied out of order. This shows that TestHotKey can detect the defect.
func TestHotKeyWithoutTheFence(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for range 20 {
		h := &hotKeyLoad{w: newWorld(t), appended: map[string]int{}, expireLeases: true, slowEvery: 15}
		h.run(2, 600, true)
		outOfOrder, missing := h.countViolations()
		t.Logf("%d events out of order, %d never applied", outOfOrder, missing)
		if outOfOrder > 0 {
			return
		}
	}
	t.Error("got no events out of order without the fence, want some")
}
