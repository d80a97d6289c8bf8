package longrun

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"runtime"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/errgroup"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/saga"
)

const (
	soakCallers  = 32
	soakProducts = 1000
	// soakSamples is the number of samples in each quarter of the run.
	soakSamples = 30
	// soakMiBPerMinute limits the database, so that a run of 20 minutes fits in 10 GB together with the write-ahead log.
	soakMiBPerMinute = 250
)

type (
	// sale is the command that opens a sale, and the state of its saga.
	sale struct{ Number int64 }
	// saleEvent is an event of the aggregate.
	saleEvent    interface{ isSaleEvent() }
	saleOpened   struct{ Number int64 }
	saleReserved struct{ Number int64 }
	reserveSale  struct{ Number int64 }
)

func (saleOpened) isSaleEvent()   {}
func (saleReserved) isSaleEvent() {}

func (s sale) id() string { return strconv.FormatInt(s.Number, 10) }

var (
	saleEvents = eventstore.NewCatalog(eventstore.TypeOf[saleOpened]("sale.opened"), eventstore.TypeOf[saleReserved]("sale.reserved"))

	openedByProduct   = countByProduct("opened", func(e saleOpened) int64 { return e.Number })
	reservedByProduct = countByProduct("reserved", func(e saleReserved) int64 { return e.Number })
)

// countByProduct returns a view with a fixed number of rows.
func countByProduct[E any](name string, number func(E) int64) projection.View[int64, int64] {
	return projection.View[int64, int64]{
		Name: name, Version: 1, Events: saleEvents,
		Folds: []projection.Fold[int64, int64]{projection.On(
			func(e projection.Event[E]) int64 { return number(e.Payload) % soakProducts },
			func(n int64, _ projection.Event[E]) int64 { return n + 1 })},
	}
}

// soak runs sales through one App. A sale is a command with an idempotency key. Its event starts a saga with a local
// step and a function step, both with deadlines. Two views count the events, and the relay publishes them.
type soak struct {
	*daybook.App
	pool            *pgxpool.Pool
	broker          eventCounter
	opened, shipped atomic.Int64
	waiting         sync.Map // by sale, a channel that the function step closes
}

// eventCounter is a broker that counts events.
type eventCounter struct{ atomic.Int64 }

func (c *eventCounter) Publish(_ string, messages ...*message.Message) error {
	for _, m := range messages {
		if cmp.Or(m.Metadata[outbox.HeaderKind], "event") == "event" {
			c.Add(1)
		}
	}
	return nil
}

func (*eventCounter) Close() error { return nil }

// soakSample is the state of the process and the database at one moment.
type soakSample struct {
	at          time.Time
	shipped     int64
	heap        float64     // MiB after a collection
	tables      tableCounts // MiB with indexes, apart from the log
	log         float64     // MiB of the events and streams
	connections int
}

// Growth holds the values of a soak's last quarter divided by those of its second. The first quarter fills caches, and
// lets cleanup and vacuum reach their steady state.
type Growth struct{ Rate, Heap, Tables float64 }

// Soak runs commands, views, sagas and a relay at full speed. retention applies to everything that an App cleans up.
func Soak(ctx context.Context, pool *pgxpool.Pool, length, retention time.Duration) (Growth, error) {
	s := newSoak(pool, retention)
	if err := s.Migrate(ctx); err != nil {
		return Growth{}, err
	}
	var samples []soakSample
	err := s.Run(ctx, func(ctx context.Context) error {
		g, running := errgroup.WithContext(ctx)
		end := time.Now().Add(length)
		for range soakCallers {
			g.Go(func() (err error) {
				for err == nil && time.Now().Before(end) {
					err = s.sell(running)
				}
				return err
			})
		}
		g.Go(func() (err error) {
			samples, err = s.sample(running, length)
			return err
		})
		if err := g.Wait(); err != nil {
			return err
		}
		return s.verify(ctx)
	})
	if err = cmp.Or(err, ctx.Err()); err != nil {
		return Growth{}, err
	}
	earlyRate, earlyHeap, earlyTables := summarize(samples[soakSamples : 2*soakSamples+1])
	lateRate, lateHeap, lateTables := summarize(samples[3*soakSamples:])
	fmt.Printf("  %d sales; per second: %.0f → %.0f; heap: %.1f → %.1f MiB\n", s.opened.Load(), earlyRate, lateRate, earlyHeap, lateHeap)
	printGrowth("MiB apart from the log", earlyTables, lateTables, 0.2)
	return Growth{lateRate / earlyRate, lateHeap / earlyHeap, lateTables.sum() / earlyTables.sum()}, nil
}

func newSoak(pool *pgxpool.Pool, retention time.Duration) *soak {
	cfg := daybook.Config{Logger: slog.New(slog.NewTextHandler(os.Stdout, &slog.HandlerOptions{Level: slog.LevelWarn}))}
	cfg.Store.KeepKeys, cfg.Sagas.KeepEnded, cfg.Commands.KeepOperations, cfg.Relay.Retention = retention, retention, retention, retention
	inner.Of(&cfg).Commands.CleanEvery, inner.Of(&cfg).RelayCleanEvery = retention/3, retention/3
	s := &soak{App: daybook.New(pool, cfg), pool: pool}
	sales := daybook.Aggregate(s.App, aggregate.Define("sale", func(n int, _ saleEvent) int { return n + 1 }, saleEvents))
	daybook.Command(s.App, "sale.open", sales, func(c sale, _ int) ([]saleEvent, error) { return []saleEvent{saleOpened(c)}, nil })
	daybook.Command(s.App, "sale.reserve", sales, func(c reserveSale, _ int) ([]saleEvent, error) { return []saleEvent{saleReserved(c)}, nil })
	s.Project(openedByProduct, reservedByProduct)
	s.Publish("sales", &s.broker)
	reserve := saga.Send(func(x sale) (string, reserveSale) { return x.id(), reserveSale(x) })
	reserved := saga.On(func(x sale, _ saga.Event[saleReserved]) sale { return x })
	s.Sagas(saga.Define(saga.Process[sale]{
		Name: "fulfilment", Version: 1, Events: saleEvents, Start: saga.StartOn(func(e saga.Event[saleOpened]) sale { return sale(e.Payload) }),
		Steps: []saga.Step[sale]{
			{Name: "reserve", Do: reserve, Undo: reserve, Succeeded: []saga.Answer[sale]{reserved}, Deadline: time.Hour},
			{Name: "ship", Do: saga.Call(s.ship, nil), Undo: saga.Call(s.ship, nil), Deadline: time.Hour},
		},
	}))
	return s
}

// sell opens a sale and waits for the saga's last step. Every tenth sale also reads its write.
func (s *soak) sell(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	x, shipped := sale{s.opened.Add(1)}, make(chan struct{})
	s.waiting.Store(x, shipped)
	reply, err := s.Send(ctx, x.id(), x, bus.WithKey("open-"+x.id()))
	if err == nil && x.Number%10 == 0 {
		_, err = openedByProduct.Get(ctx, s.pool, x.Number%soakProducts, projection.AtLeast(reply.Token), projection.Within(time.Minute))
	}
	if err != nil {
		return err
	}
	select {
	case <-shipped:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("wait for the saga of sale %d: %w", x.Number, ctx.Err())
	}
}

func (s *soak) ship(_ context.Context, x sale, _ saga.Invocation) (struct{}, error) {
	if shipped, first := s.waiting.LoadAndDelete(x); first {
		s.shipped.Add(1)
		close(shipped.(chan struct{}))
	}
	return struct{}{}, nil
}

// sample takes samples at even intervals, from the start of the run to its end.
func (s *soak) sample(ctx context.Context, length time.Duration) (samples []soakSample, err error) {
	start := time.Now()
	for i := range time.Duration(4*soakSamples + 1) {
		backoff.Sleep(ctx, time.Until(start.Add(length*i/(4*soakSamples))))
		now := soakSample{at: time.Now(), shipped: s.shipped.Load()}
		if now.tables, err = readTableCounts(ctx, s.pool, tableSizesSQL); err != nil {
			return nil, err
		}
		if size, limit := now.tables.sum(), soakMiBPerMinute*max(length.Minutes(), 20); size > limit {
			return nil, fmt.Errorf("the database has grown to %.0f MiB; the limit is %.0f", size, limit)
		}
		if err := s.pool.QueryRow(ctx, connectionsSQL).Scan(&now.connections); err != nil {
			return nil, err
		}
		now.log = now.tables["events"] + now.tables["streams"]
		delete(now.tables, "events")
		delete(now.tables, "streams")
		runtime.GC()
		var memory runtime.MemStats
		runtime.ReadMemStats(&memory)
		now.heap = float64(memory.HeapAlloc) / (1 << 20)
		if samples = append(samples, now); i == 1 || i > 0 && i%6 == 0 && length > time.Minute {
			fmt.Printf("  %s: %.0f sales/s, heap %.1f MiB, %d connections, log %.0f MiB, other tables %.1f MiB\n",
				now.at.Sub(start).Round(time.Second), now.rateSince(samples[max(i-6, 0)]), now.heap, now.connections, now.log, now.tables.sum())
		}
	}
	return samples, nil
}

const connectionsSQL = `SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND backend_type = 'client backend'`

// tableSizesSQL counts a table partition under the name of its table. The size of a table that was just dropped is NULL.
const tableSizesSQL = `
SELECT regexp_replace(relname, '_\d+$', ''), coalesce(pg_total_relation_size(relid), 0) / 1048576.0::float8 FROM pg_statio_user_tables`

func (s soakSample) rateSince(earlier soakSample) float64 {
	return float64(s.shipped-earlier.shipped) / s.at.Sub(earlier.at).Seconds()
}

// summarize returns the rate, the median heap and the peak size of each table. Sizes rise and fall with each cleanup.
func summarize(window []soakSample) (rate, heap float64, peaks tableCounts) {
	peaks = tableCounts{}
	var heaps []float64
	for _, s := range window {
		heaps = append(heaps, s.heap)
		for table, size := range s.tables {
			peaks[table] = max(peaks[table], size)
		}
	}
	slices.Sort(heaps)
	return window[len(window)-1].rateSince(window[0]), heaps[len(heaps)/2], peaks
}

// verify checks that every sale had each of its effects once.
func (s *soak) verify(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	if err := s.WaitIdle(ctx); err != nil {
		return err
	}
	sales := s.opened.Load()
	if shipped, published := s.shipped.Load(), s.broker.Load(); shipped != sales || published != 2*sales {
		return fmt.Errorf("%d sales: %d were shipped and %d events published, want %d and %d", sales, shipped, published, sales, 2*sales)
	}
	return errors.Join(
		checkValue(ctx, s.pool, "SELECT count(*) FROM daybook.events", 2*sales),
		checkValue(ctx, s.pool, "SELECT count(*) FROM daybook.streams WHERE version = 2", sales),
		checkValue(ctx, s.pool, "SELECT sum(value) FROM readmodels.opened_v1", sales),
		checkValue(ctx, s.pool, "SELECT sum(value) FROM readmodels.reserved_v1", sales),
		checkValue(ctx, s.pool, "SELECT count(*) FROM daybook.sagas WHERE state <> 'completed'", 0),
		checkValue(ctx, s.pool, "SELECT count(*) FROM daybook.timers", 0))
}
