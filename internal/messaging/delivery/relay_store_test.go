package delivery

import (
	"context"
	"errors"
	"runtime"
	"sync/atomic"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox"
)

// Every message arrives although PostgreSQL is killed and restarted at each probe point.
func TestRelaySurvivesPostgresCrash(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	server, pool := livetest.Server(t)
	w := openRelayFixture(t, pool)
	w.preventCleanup()
	b := &recordingBroker{}
	at, crash := make(chan string), atomic.Pointer[string]{}
	cfg := Config{BatchSize: 20, probe: func(point string) {
		if want := crash.Load(); want != nil && *want == point && crash.CompareAndSwap(want, nil) {
			at <- point
			<-at // the server is gone
		}
	}}
	r := w.relay(b, cfg)
	w.start(r)
	for _, point := range []string{probePublished, probeCommitted, probePublished} {
		w.send(5, "t", 1)
		w.waitPublished()
		crash.Store(&point)
		w.send(100, "t", 1)
		w.send(100, "t", 2)
		<-at
		if err := server.Kill(); err != nil {
			t.Fatal(err)
		}
		at <- ""
		livetest.Eventually(t, "health reports the database outage", func() bool {
			h := r.Health(t.Context())
			return !h.Ready && h.State == "waiting" && h.Reason != ""
		})
		if err := server.Restart(t.Context()); err != nil {
			t.Fatal(err)
		}
		livetest.Eventually(t, "the database is back", func() bool { return pool.Ping(t.Context()) == nil })
		pool.Reset()
		w.waitPublished()
	}
	livetest.Eventually(t, "health is ready", func() bool { return r.Health(t.Context()).Ready })
	if got, want := checkWithDuplicates(t, b.all()), w.storedCount(); got != want || want != 615 {
		t.Errorf("%d messages arrived, want %d", got, want)
	}
}

// countedRows counts the pages that are in memory.
type countedRows struct {
	Rows
	alive, most atomic.Int64
}

func (c *countedRows) ReadPage(ctx context.Context, q protocol.OutboxQuery) (protocol.OutboxPage, error) {
	page, err := c.Rows.ReadPage(ctx, q)
	if err == nil && len(page.Messages) > 0 {
		now := c.alive.Add(1)
		for most := c.most.Load(); now > most && !c.most.CompareAndSwap(most, now); most = c.most.Load() {
		}
		runtime.AddCleanup(&page.Messages[0], func(struct{}) { c.alive.Add(-1) }, struct{}{})
	}
	return page, err
}

// manyMessages returns the size of a backlog of at least a hundred pages.
func manyMessages() int {
	if testscale.Factor() < 1 {
		return 100 * Config{}.withDefaults().BatchSize
	}
	return testscale.N(1_000_000)
}

// throttled evaluates a condition at most every 50 ms, because each evaluation runs the garbage collector.
func throttled(is func() bool) func() bool {
	var next time.Time
	return func() bool {
		if time.Now().Before(next) {
			return false
		}
		defer func() { next = time.Now().Add(50 * time.Millisecond) }()
		return is()
	}
}

// A relay holds only the current page and one prefetched page, however long the backlog is. It reads no further while
// the broker blocks.
func TestRelayMemoryIsFlat(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newRelayFixture(t)
	n := manyMessages()
	for left := n; left > 0; left -= 25_000 {
		w.send(min(left, 25_000), "t", left%64)
	}
	var accepted atomic.Int64
	entered, release := make(chan struct{}), make(chan struct{})
	b := funcBroker(func(got outbox.Received) error {
		if got.Kind != outbox.KindHead && accepted.Add(1) == int64(n/2) {
			close(entered)
			<-release
		}
		return nil
	})
	rows := &countedRows{Rows: w.store.Outbox()}
	r, err := NewRelay(w.pool, rows, b, Config{})
	if err != nil {
		t.Fatal(err)
	}
	w.start(r)
	<-entered
	alive := func() int64 {
		runtime.GC()
		return rows.alive.Load()
	}
	livetest.Eventually(t, "only two pages are in memory while the broker blocks", throttled(func() bool { return alive() <= 2 }))
	close(release)
	livetest.Eventually(t, "everything is published", throttled(func() bool {
		if at := alive(); at > 50 { // two, plus pages that became garbage since the collection
			t.Fatalf("got %d pages in memory, want at most 50", at)
		}
		return w.checkpoint() >= w.head()
	}))
	livetest.Eventually(t, "no page is in memory at the end", throttled(func() bool { return alive() == 0 }))
	if accepted.Load() < int64(n) {
		t.Errorf("%d messages arrived, want %d", accepted.Load(), n)
	}
	var m runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&m)
	t.Logf("%d messages: at most %d pages seen at once, heap at the end %d MiB", n, rows.most.Load(), m.HeapAlloc>>20)
}

// The relay retries failed reads of the outbox.
func TestRelayWaitsForTheStore(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newRelayFixture(t)
	rows := &failingRows{Rows: w.store.Outbox()}
	b := &recordingBroker{}
	r, err := NewRelay(w.pool, rows, b, Config{})
	if err != nil {
		t.Fatal(err)
	}
	rows.fail.Store(true)
	w.start(r)
	w.send(3, "t", 1)
	livetest.Eventually(t, "health reports the failure", func() bool { return r.Health(t.Context()).State == "waiting" })
	rows.fail.Store(false)
	w.waitPublished()
	if n := checkWithDuplicates(t, b.all()); n != 3 {
		t.Errorf("%d messages arrived, want 3", n)
	}
}

type failingRows struct {
	Rows
	fail atomic.Bool
}

func (f *failingRows) ReadPage(ctx context.Context, q protocol.OutboxQuery) (protocol.OutboxPage, error) {
	if f.fail.Load() {
		return protocol.OutboxPage{}, errors.New("the store is unavailable")
	}
	return f.Rows.ReadPage(ctx, q)
}
