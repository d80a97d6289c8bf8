// Package readside measures search, loads at a position, and history files. Every App has the default configuration.
package readside

import (
	"context"
	"log/slog"
	"os"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
)

// Sizes are the numbers of rows or events in the two stores of a comparison.
type Sizes struct{ Small, Large int }

func newApp(pool *pgxpool.Pool) *daybook.App {
	logger := slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError}))
	return daybook.New(pool, daybook.Config{Logger: logger})
}

// seedEvent is an event to import.
type seedEvent struct {
	stream  eventstore.StreamID
	version int
	payload any
}

// seed imports the events from nth(from) up to, but without, nth(to). Each has the IDs that a command gives it.
func seed(ctx context.Context, app *daybook.App, catalog *eventstore.Catalog, from, to int, nth func(int) seedEvent) error {
	store, err := app.Open(ctx)
	if err != nil {
		return err
	}
	_, err = store.Import(ctx, func(yield func(eventstore.RecordedEvent, error) bool) {
		for n := from; n < to; n++ {
			e := nth(n)
			data, err := catalog.Encode(e.payload)
			data.ID = uuid.Must(uuid.NewV7())
			data.Metadata.CausationID = uuid.Must(uuid.NewV7()).String()
			data.Metadata.CorrelationID = data.Metadata.CausationID
			recorded := eventstore.RecordedEvent{Stream: e.stream, Version: eventstore.Version(e.version), RecordedAt: time.Now(), EventData: data}
			if !yield(recorded, err) {
				return
			}
		}
	}, postgres.ImportConfig{})
	return err
}

// settle does the work that the server would otherwise do beside the rounds.
func settle(ctx context.Context, pool *pgxpool.Pool) error {
	if _, err := pool.Exec(ctx, "VACUUM ANALYZE"); err != nil {
		return err
	}
	_, err := pool.Exec(ctx, "CHECKPOINT")
	return err
}

// ratios divides round by round.
func ratios(values, baseline []float64) []float64 {
	list := make([]float64, len(values))
	for round := range values {
		list[round] = values[round] / baseline[round]
	}
	return list
}
