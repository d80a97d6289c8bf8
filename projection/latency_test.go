package projection

import (
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// TestReadYourWriteLatency measures the time from an append until a read sees it, on an idle store. It logs that time
// relative to a SELECT 1. The limit is generous, and grows with the time of an append on a slow machine. The benchmarks
// give the real figure.
func TestReadYourWriteLatency(t *testing.T) {
	v := counts("soon")
	w := newFixture(t, v)
	w.start(w.runner(Config{}, v))
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	running, stop := context.WithCancel(t.Context())
	ended := make(chan struct{})
	go func() { defer close(ended); _ = w.store.Run(running) }()
	defer func() { stop(); <-ended }()
	rounds := max(testscale.N(200), 50)
	var visible, trip, appended []time.Duration
	for range rounds {
		began := time.Now()
		if _, err := w.pool.Exec(ctx, "SELECT 1 WHERE $1", true); err != nil {
			t.Fatal(err)
		}
		trip = append(trip, time.Since(began))
		began = time.Now()
		token := w.append("a", added{1})
		appended = append(appended, time.Since(began))
		if _, err := v.Get(ctx, w.pool, "a", AtLeast(token)); err != nil {
			t.Fatal(err)
		}
		visible = append(visible, time.Since(began))
	}
	m, one, app := median(visible), median(trip), median(appended)
	t.Logf("visible %v, append %v, SELECT 1 %v: %.1f round trips", m, app, one, float64(m)/float64(one))
	if limit := max(500*time.Millisecond, 100*app); m > limit {
		t.Errorf("median latency from append to read is %v, want at most %v", m, limit)
	}
}

func median(d []time.Duration) time.Duration {
	slices.Sort(d)
	return d[len(d)/2]
}

// An event of a quiet stream reaches the read model while writers wait for a locked stream.
func TestLockedStreamDoesNotDelayOthers(t *testing.T) {
	testscale.Long(t)
	v := counts("quiet_beside_hot")
	w := openFixture(t, pgtest.New(t), v)
	writers := max(testscale.N(64), 16)
	busy := livetest.Store(t, w.pool, pgstore.Config{MaxConns: int32(2*writers + 2)})
	w.start(w.runner(Config{}, v))
	w.append("hot", other{"x"})

	var waiting sync.WaitGroup
	defer waiting.Wait()
	lock, err := w.pool.Begin(t.Context())
	livetest.Check(t, err)
	defer lock.Rollback(context.Background())
	livetest.Exec(t, lock, "SELECT FROM daybook.streams WHERE stream_id = $1 FOR UPDATE", stream("hot").String())
	for range writers {
		write := eventstore.To(stream("hot"), eventstore.AnyVersion, encode(t, other{"x"})...)
		waiting.Go(func() {
			if _, err := busy.Append(context.Background(), write); err != nil {
				t.Error(err)
			}
		})
	}
	const allWait = `SELECT count(*) >= $1 FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'`
	livetest.Until(t, w.pool, "all writers wait for the hot stream", allWait, writers)

	if _, err := v.Get(t.Context(), w.pool, "quiet", AtLeast(w.append("quiet", added{1})), Within(waitTimeout)); err != nil {
		t.Fatal(err)
	}
	if !livetest.QueryValue[bool](t, w.pool, allWait, writers) {
		t.Error("the writers stopped waiting before the event was read")
	}
}
