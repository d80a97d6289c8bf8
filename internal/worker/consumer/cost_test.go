package consumer

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/lease"
)

// statementCounter is a pgx tracer that counts statements.
type statementCounter struct{ n atomic.Int64 }

func (c *statementCounter) TraceQueryStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryStartData) context.Context {
	c.n.Add(1)
	return ctx
}

func (c *statementCounter) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

func (c *statementCounter) TraceBatchStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceBatchStartData) context.Context {
	return ctx
}

func (c *statementCounter) TraceBatchQuery(context.Context, *pgx.Conn, pgx.TraceBatchQueryData) {
	c.n.Add(1)
}

func (c *statementCounter) TraceBatchEnd(context.Context, *pgx.Conn, pgx.TraceBatchEndData) {}

// parkKeys inserts n parked keys, as if their first events had failed.
func (w *world) parkKeys(n int) {
	w.t.Helper()
	w.exec(`INSERT INTO daybook.parked (consumer, version, sequence, partition, state, first_position, last_position)
	        SELECT $1, 1, 's-parked' || i, 0, 'parked', 1, 1 FROM generate_series(1, $2::int) AS i`, testConsumer, n)
}

// Blocked keys add no statement to a batch of other keys. A batch that skips events sends three more statements,
// regardless of the number of keys.
func TestBlockedKeysAddNoStatements(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.append("first", "v")
	many := testscale.N(10_000)
	w.parkKeys(many)
	c := &statementCounter{}
	cfg := w.pool.Config()
	cfg.ConnConfig.Tracer = c
	traced := &world{t: t, pool: livetest.Connect(t, cfg), store: w.store}
	b := &batchObserver{}
	traced.run(traced.worker(Config{Observer: b, Lease: time.Hour}))
	statementsFor := func(keys ...string) int64 {
		var all []eventstore.Write
		for _, key := range keys {
			all = append(all, eventstore.To(eventstore.StreamID{Category: "s", ID: key}, eventstore.AnyVersion,
				eventstore.EventData{Type: "test.happened", Data: []byte(key)}))
		}
		before, batch := c.n.Load(), len(b.sizes())
		r, err := w.store.Append(t.Context(), all...)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range r.Token.Marks() {
			w.waitForCheckpoint(m.Position)
		}
		w.eventually("the batch is observed", func() bool { return len(b.sizes()) > batch })
		return c.n.Load() - before
	}
	statementsFor("warm")
	healthy := statementsFor("x", "y")
	const base = 2 + 2 + 2 // BEGIN and settings, two inserts, fence and COMMIT
	if healthy > base+1 {  // the poll for redrives may add one
		t.Errorf("batch with %d blocked keys: got %d statements, want %d", many, healthy, base)
	}
	if skipping := statementsFor("x", "y", "parked1", "parked2", "parked3", "parked4"); skipping > base+3+1 {
		t.Errorf("batch that skips four events: got %d statements, want %d", skipping, base+3)
	}
	if n := queryValue[int](w, "SELECT sum(queued)::int FROM daybook.parked"); n != 4 {
		t.Errorf("got %d queued events, want 4", n)
	}
}

// pageWatcher is a [Source] and an [Applier] that counts the batches that are copies of their page.
type pageWatcher struct {
	Source
	noopApplier
	pages           sync.Map // the keys are the addresses of the pages' first events
	batches, copies atomic.Int64
}

func (p *pageWatcher) ReadPage(ctx context.Context, after eventstore.Position, f eventstore.Filter, limit int) (protocol.Page, error) {
	page, err := p.Source.ReadPage(ctx, after, f, limit)
	if len(page.Events) > 0 {
		p.pages.Store(&page.Events[0], true)
	}
	return page, err
}

func (p *pageWatcher) Plan(_ context.Context, events []eventstore.RecordedEvent) (Plan, error) {
	p.batches.Add(1)
	if _, ok := p.pages.Load(&events[0]); !ok {
		p.copies.Add(1)
	}
	return p.noopApplier, nil
}

func TestBlockedKeysCauseNoCopyOfOtherEvents(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.append("x", "v")
	w.append("y", "v")
	w.parkKeys(1)
	p := &pageWatcher{Source: w.store.Log()}
	w.run(New(Spec{Ref: testRef, Applier: p}, p, Config{}))
	w.waitForCheckpoint(eventstore.PositionAt(2))
	if batches, copies := p.batches.Load(), p.copies.Load(); batches == 0 || copies > 0 {
		t.Errorf("got %d copies in %d batches, want none", copies, batches)
	}
}

// BenchmarkBlockedKeys measures how blocked keys slow down 20,000 events, of which none or every tenth is skipped.
func BenchmarkBlockedKeys(b *testing.B) {
	for _, c := range []struct{ parked, every int }{{0, 0}, {10_000, 0}, {10_000, 10}} {
		b.Run(fmt.Sprintf("parked=%d/passed=%d", c.parked, c.every), func(b *testing.B) {
			w := newWorld(b)
			const n = 20_000
			var at eventstore.Position
			for i := 0; i < n; i += 100 {
				var all []eventstore.Write
				for j := i; j < i+100; j++ {
					key := fmt.Sprint("k", j%500)
					if c.every > 0 && j%c.every == 0 {
						key = fmt.Sprint("parked", 1+j/c.every)
					}
					all = append(all, eventstore.To(eventstore.StreamID{Category: "s", ID: key}, eventstore.AnyVersion,
						eventstore.EventData{Type: "test.happened", Data: []byte("v")}))
				}
				r, err := w.store.Append(context.Background(), all...)
				if err != nil {
					b.Fatal(err)
				}
				for _, m := range r.Token.Marks() {
					if m.Position.After(at) {
						at = m.Position
					}
				}
			}
			w.parkKeys(c.parked)
			var took time.Duration
			for b.Loop() {
				w.exec("UPDATE daybook.segments SET floor = 0")
				var began time.Time
				stop := w.run(New(Spec{Ref: testRef, Applier: noopApplier{}}, w.store.Log(), Config{Probe: func(point string) {
					if point == lease.ProbeTaken { // the blocked keys are loaded by now
						began = time.Now()
					}
				}}))
				w.waitForCheckpoint(at)
				took += time.Since(began)
				stop()
			}
			b.ReportMetric(float64(n)*float64(b.N)/took.Seconds(), "events/s")
		})
	}
}

// noopApplier is an [Applier] and a [Plan] without effects.
type noopApplier struct{}

func (noopApplier) Plan(context.Context, []eventstore.RecordedEvent) (Plan, error) {
	return noopApplier{}, nil
}

func (noopApplier) Relaxed() bool { return true }

func (noopApplier) Load(*pgx.Batch) {}

func (noopApplier) Apply(context.Context, pgx.Tx, *pgx.Batch) error { return nil }
