package readside

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/bench/ledger"
	"github.com/daybook-go/daybook/bench/memory"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/ops/transfer"
	"github.com/daybook-go/daybook/internal/store/pgstore"
)

const (
	streamEvents = 20
	newEvents    = 1000
)

type (
	account struct{ Cents int64 }
	posted  struct {
		Cents       int64
		Currency    string
		Description string
	}
)

var (
	accountEvents = eventstore.NewCatalog(eventstore.TypeOf[posted]("account.posted"))
	accountType   = aggregate.Define("account", func(a account, e posted) account { return account{a.Cents + e.Cents} }, accountEvents)
)

// archive is a store and the directory of its history files.
type archive struct {
	pool   *pgxpool.Pool
	app    *daybook.App
	dir    string
	events int
	heaps  []float64 // the peak of each whole export, in MiB
}

// History compares a whole export of history files with `daybook export`, and later runs in a large and a small store.
func (s Sizes) History(ctx context.Context, rig ledger.Rig) ([]ledger.Result, error) {
	temp, err := os.MkdirTemp("", "daybook-history-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(temp)
	small, err := newArchive(ctx, rig, filepath.Join(temp, "small"), s.Small)
	if err != nil {
		return nil, err
	}
	defer small.app.Close()
	large, err := newArchive(ctx, rig, filepath.Join(temp, "large"), s.Large)
	if err != nil {
		return nil, err
	}
	defer large.app.Close()
	if _, err := small.exportAll(ctx); err != nil {
		return nil, err
	}
	rates, err := rig.Compare("events/s",
		ledger.Side{Name: "history files", Measure: func() (float64, error) { return large.exportAll(ctx) }},
		ledger.Side{Name: "daybook export", Measure: func() (float64, error) { return large.exportAsCLI(ctx) }})
	if err != nil {
		return nil, err
	}
	atLarge := fmt.Sprint(s.Large, " events")
	atSmall := fmt.Sprint(s.Small, " events")
	times, err := rig.Compare("ms for the new events",
		ledger.Side{Name: atLarge, Measure: func() (float64, error) { return large.exportNew(ctx) }},
		ledger.Side{Name: atSmall, Measure: func() (float64, error) { return small.exportNew(ctx) }})
	if err != nil {
		return nil, err
	}
	for _, a := range []*archive{small, large} {
		if err := a.verify(); err != nil {
			return nil, err
		}
	}
	return []ledger.Result{
		{Name: "rate of history files", Against: "daybook export", Bound: 0.7, Rounds: ratios(rates[0], rates[1])},
		{Name: "peak heap of history files in MiB, " + atLarge, Bound: 128, AtMost: true, Rounds: large.heaps},
		{Name: "time of a run with 1000 new events, " + atLarge, Against: atSmall, Bound: 2, AtMost: true, Rounds: ratios(times[0], times[1])},
	}, nil
}

func newArchive(ctx context.Context, rig ledger.Rig, dir string, events int) (_ *archive, err error) {
	pool, err := rig.Database()
	if err != nil {
		return nil, err
	}
	a := &archive{pool: pool, app: newApp(pool), dir: dir}
	defer func() {
		if err != nil {
			a.app.Close()
		}
	}()
	daybook.Aggregate(a.app, accountType)
	if err := a.app.Migrate(ctx); err != nil {
		return nil, err
	}
	if err := a.grow(ctx, events); err != nil {
		return nil, err
	}
	return a, settle(ctx, pool)
}

func (a *archive) grow(ctx context.Context, events int) error {
	from := a.events
	a.events += events
	return seed(ctx, a.app, accountEvents, from, a.events, func(n int) seedEvent {
		return seedEvent{
			stream:  eventstore.NewStreamID("account", strconv.Itoa(n/streamEvents)),
			version: n%streamEvents + 1,
			payload: posted{Cents: int64(n % 9973), Currency: "EUR", Description: fmt.Sprintf("Invoice %d for %s", n, word(n%vocabulary))},
		}
	})
}

// exportAll writes all history files again, and returns events per second.
func (a *archive) exportAll(ctx context.Context) (float64, error) {
	if err := os.RemoveAll(a.dir); err != nil {
		return 0, err
	}
	rate, heap, err := a.measure(func() error {
		_, err := a.app.ExportHistory(ctx, a.dir, 1)
		return err
	})
	a.heaps = append(a.heaps, heap)
	return rate, err
}

// exportAsCLI runs the code of `daybook export FILE`, and returns events per second.
func (a *archive) exportAsCLI(ctx context.Context) (float64, error) {
	store, err := pgstore.New(ctx, a.pool, pgstore.Config{MaxConns: 2, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return 0, err
	}
	defer store.Close()
	file := a.dir + ".jsonl"
	defer os.Remove(file)
	source := transfer.Database{Pool: a.pool, Store: store, Schema: "daybook", Progress: func(string, int64, int64) {}}
	rate, _, err := a.measure(func() error {
		result, err := source.ExportFile(ctx, file)
		if err == nil && int(result.Events) != a.events {
			return fmt.Errorf("exported %d events, want %d", result.Events, a.events)
		}
		return err
	})
	return rate, err
}

// measure serves both sides, so that both pay for the sampling of the heap.
func (a *archive) measure(export func() error) (rate, heapMiB float64, err error) {
	heapMiB = memory.PeakHeap(func() {
		start := time.Now()
		err = export()
		rate = float64(a.events) / time.Since(start).Seconds()
	})
	return rate, heapMiB, err
}

// exportNew adds events, and returns the milliseconds that it takes to bring the files up to date.
func (a *archive) exportNew(ctx context.Context) (float64, error) {
	if err := a.grow(ctx, newEvents); err != nil {
		return 0, err
	}
	start := time.Now()
	written, err := a.app.ExportHistory(ctx, a.dir, 1)
	if err == nil && written == 0 {
		return 0, fmt.Errorf("nothing was written for %d new events", newEvents)
	}
	return time.Since(start).Seconds() * 1000, err
}

// verify checks that the files have as many payloads as the store has events.
func (a *archive) verify() error {
	files, err := filepath.Glob(filepath.Join(a.dir, "*.jsonl.gz"))
	if err != nil {
		return err
	}
	total := 0
	for _, file := range files {
		n, err := countPayloads(file)
		if err != nil {
			return err
		}
		total += n
	}
	if total != a.events {
		return fmt.Errorf("the files in %s have %d payloads, want %d", a.dir, total, a.events)
	}
	return nil
}

func countPayloads(path string) (n int, _ error) {
	file, err := os.Open(path)
	if err != nil {
		return 0, err
	}
	defer file.Close()
	text, err := gzip.NewReader(file)
	if err != nil {
		return 0, err
	}
	lines := bufio.NewScanner(text)
	for lines.Scan() {
		n += bytes.Count(lines.Bytes(), []byte(`"Invoice `))
	}
	return n, lines.Err()
}
