package main

import (
	"context"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/app/preflight"
	"github.com/daybook-go/daybook/internal/app/wiring"
	"github.com/daybook-go/daybook/internal/evolution/shapecheck"
	"github.com/daybook-go/daybook/internal/store/pgstore"
)

var evolutionEvents = flag.Int("evolution-events", logEvents, "log size and decodes per round of the group evolution, a multiple of 2000")

// turns is how often the two sides of a ratio alternate within a round, so that both see the same load.
const turns = 20

// Earlier versions of posted.
type (
	postedV1 posted
	postedV2 posted
	postedV3 posted
)

// postedPrivate is posted with two encrypted fields of one subject.
type postedPrivate struct {
	Entry    uuid.UUID
	Account  uuid.UUID `privacy:"subject"`
	Owner    string    `privacy:"personal"`
	Text     string    `privacy:"personal"`
	Cents    int64
	Balance  int64
	At       time.Time
	Approved bool
	Labels   []string
	Lines    []line
}

// evolutionFigures measures the cost of upcasters, encrypted fields and the start-up check.
func evolutionFigures(ctx context.Context, e *env) ([]figure, error) {
	n := *evolutionEvents
	if n < 2000 || n%2000 != 0 {
		return nil, fmt.Errorf("-evolution-events %d: use a positive multiple of 2000", n)
	}
	figures, err := decodeFigures(ctx, e, n/turns)
	if err != nil {
		return nil, err
	}
	startup, err := startupFigure(ctx, e, n)
	if err != nil {
		return figures, err
	}
	return append(figures, startup), nil
}

func decodeFigures(ctx context.Context, e *env, calls int) (figures []figure, err error) {
	keyset := filepath.Join(os.TempDir(), "daybook-bench-"+uuid.NewString())
	if err := privacy.AddLocalKey(keyset); err != nil {
		return nil, err
	}
	defer os.Remove(keyset)
	keys, err := privacy.Open(ctx, e.pool, privacy.Config{KMS: privacy.LocalKeyset(keyset)})
	if err != nil {
		return nil, err
	}
	defer keys.Close()

	plain := eventstore.NewCatalog(postedType)
	private := eventstore.NewCatalog(eventstore.TypeOf[postedPrivate](postedType.Name()))
	upcasting := eventstore.NewCatalog(eventstore.TypeOf[posted](postedType.Name(),
		eventstore.Upcast(1, func(p postedV1) (postedV2, error) { p.Cents++; return postedV2(p), nil }),
		eventstore.Upcast(2, func(p postedV2) (postedV3, error) { p.Cents++; return postedV3(p), nil }),
		eventstore.Upcast(3, func(p postedV3) (posted, error) { p.Cents++; return posted(p), nil })))
	event := samplePosted()
	stored, err := storeAndRead(ctx, e, map[*eventstore.Catalog]any{plain: event, upcasting: event, private: postedPrivate(event)})
	if err != nil {
		return nil, err
	}
	base := decoding[posted](plain, stored[plain], event.Cents)
	for _, c := range []struct {
		name, unit string
		a, b       func() error
		bound      float64
		atLeast    bool
	}{
		{"decode speed of the current version", "", base, decoding[posted](upcasting, stored[upcasting], event.Cents), 0.95, true},
		{"decode time through three upcasters", "×", decoding[posted](upcasting, stored[plain], event.Cents+3), base, 3, false},
		{"decode time, two encrypted fields, cached key", "×", decoding[postedPrivate](private, stored[private], event.Cents), base, 3, false},
	} {
		ratios, err := timeRatios(c.name, calls, c.a, c.b)
		if err != nil {
			return nil, err
		}
		figures = append(figures, newFigure("evolution", c.name, c.unit, "the same event without upcasters or encryption", c.bound, c.atLeast, ratios))
	}
	return figures, nil
}

// storeAndRead passes one event of each catalog through the store, which encrypts personal fields.
func storeAndRead(ctx context.Context, e *env, events map[*eventstore.Catalog]any) (map[*eventstore.Catalog]eventstore.RecordedEvent, error) {
	store, err := pgstore.New(ctx, e.pool, pgstore.Config{})
	if err != nil {
		return nil, err
	}
	defer store.Close()
	stored := map[*eventstore.Catalog]eventstore.RecordedEvent{}
	for catalog, event := range events {
		data, err := catalog.Encode(event)
		if err != nil {
			return nil, err
		}
		stream := eventstore.NewStreamID("account", uuid.NewString())
		if _, err := store.Append(ctx, eventstore.To(stream, eventstore.NoStream, data)); err != nil {
			return nil, err
		}
		for recorded, err := range store.ReadStream(ctx, stream, eventstore.Range{}) {
			if err != nil {
				return nil, err
			}
			stored[catalog] = recorded
		}
	}
	return stored, nil
}

// decoding returns a function that decodes stored and checks the result.
func decoding[E posted | postedPrivate](catalog *eventstore.Catalog, stored eventstore.RecordedEvent, cents int64) func() error {
	owner := samplePosted().Owner
	return func() error {
		event, err := eventstore.DecodeAs[E](catalog, stored)
		if p := posted(event.Payload); err == nil && (p.Cents != cents || p.Owner != owner) {
			return fmt.Errorf("decoded %d cents of %q, want %d of %q", p.Cents, p.Owner, cents, owner)
		}
		return err
	}
}

// startupFigure compares repeated checks of a long and a short log. Both logs grow by half after the first check.
func startupFigure(ctx context.Context, e *env, n int) (figure, error) {
	catalog := eventstore.NewCatalog(postedType)
	shapes := preflight.Release{Program: &wiring.Program{Aggregates: []wiring.Aggregate{{Category: "account", Events: catalog}}}}
	shapes.Logger = slog.New(slog.DiscardHandler)
	var checks []func() error
	for _, size := range []int{n, n / 10} {
		pool, err := freshDatabase(ctx, e.server, fmt.Sprint("bench_startup_", size))
		if err != nil {
			return figure{}, err
		}
		defer pool.Close()
		if err := fillLog(ctx, &env{pool: pool}, catalog, size); err != nil {
			return figure{}, err
		}
		check := func() error { return shapes.CheckAndRecord(ctx, pool, shapecheck.Budget{}) }
		start := time.Now()
		if err := check(); err != nil {
			return figure{}, err
		}
		fmt.Printf("  first check of %d events: %s\n", size, time.Since(start).Round(time.Millisecond))
		if _, err := pool.Exec(ctx, growLog); err != nil {
			return figure{}, err
		}
		checks = append(checks, check)
	}
	name := fmt.Sprintf("later start-up checks, %d events", n+n/2)
	ratios, err := timeRatios(name, 1, checks[0], checks[1])
	if err != nil {
		return figure{}, err
	}
	return newFigure("evolution", name, "×", "a tenth of the events", 1.25, false, ratios), nil
}

// growLog adds ten events to each stream of fillLog.
const growLog = `
	INSERT INTO daybook.events (position, version, id, partition, stream_id, type, content_type, tenant, correlation_id, causation_id, actor, data)
	SELECT nextval('daybook.log_position'), version + 20, gen_random_uuid(), partition, stream_id, type, content_type, tenant, correlation_id, causation_id, actor, data
	FROM daybook.events WHERE version <= 10 ORDER BY position;
	UPDATE daybook.streams SET version = 30`

// timeRatios returns the time of a divided by that of b, for each round.
func timeRatios(name string, calls int, a, b func() error) (ratios []float64, err error) {
	for range rounds {
		var took [2]time.Duration
		for turn := range 2 * turns {
			f, start := [...]func() error{a, b}[turn%2], time.Now()
			for range calls {
				if err := f(); err != nil {
					return nil, fmt.Errorf("%s: %w", name, err)
				}
			}
			took[turn%2] += time.Since(start)
		}
		each := time.Duration(turns * calls)
		fmt.Printf("  %s: %s / %s\n", name, took[0]/each, took[1]/each)
		ratios = append(ratios, float64(took[0])/float64(took[1]))
	}
	return ratios, nil
}
