package main

import (
	"context"
	"fmt"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/store/pgstore"
)

const indexedEvents, indexedMatches = 1_000_000, 1000

// indexFigures reads a rare type and a rare category from one log, before and after IndexEvents.
func indexFigures(ctx context.Context, e *env) ([]figure, error) {
	if err := printIndexCost(ctx, e); err != nil {
		return nil, err
	}
	if _, err := e.pool.Exec(ctx, sparseLogSQL, indexedEvents, indexedEvents/indexedMatches, payload); err != nil {
		return nil, err
	}
	if _, err := e.pool.Exec(ctx, `VACUUM ANALYZE daybook.events_1`); err != nil {
		return nil, err
	}
	store, err := pgstore.New(ctx, e.pool, pgstore.Config{})
	if err != nil {
		return nil, err
	}
	defer store.Close()
	sides := []side{
		{"type", func() (float64, error) {
			return filteredReads(ctx, store, eventstore.Filter{Types: []string{"audit.opened"}})
		}},
		{"category", func() (float64, error) {
			return filteredReads(ctx, store, eventstore.Filter{Categories: []string{"audit"}})
		}},
	}
	scans, err := compare("reads/s without indexes", sides...)
	if err != nil {
		return nil, err
	}
	if err := postgres.IndexEvents(ctx, e.pool, ""); err != nil {
		return nil, err
	}
	indexed, err := compare("reads/s with indexes", sides...)
	if err != nil {
		return nil, err
	}
	var figures []figure
	for i, s := range sides {
		figures = append(figures, newFigure("growth", "read a "+s.name+", 1,000 of 1 million events", "×", "the same log before IndexEvents",
			20, true, divide(indexed[i], scans[i])))
	}
	return figures, nil
}

// filteredReads returns the passes over the log per second.
func filteredReads(ctx context.Context, store *pgstore.Store, f eventstore.Filter) (float64, error) {
	return callsPerSecond(ctx, 1, 300*time.Millisecond, func(ctx context.Context, _, _ int) error {
		n := 0
		for _, err := range store.ReadAll(ctx, eventstore.Position{}, f) {
			if err != nil {
				return err
			}
			n++
		}
		if n != indexedMatches {
			return fmt.Errorf("read %d events, want %d", n, indexedMatches)
		}
		return nil
	})
}

// printIndexCost compares appends to two new stores, with and without the indexes.
func printIndexCost(ctx context.Context, e *env) error {
	var sides []side
	for _, schema := range []string{"indexed", "plain"} {
		if err := postgres.Migrate(ctx, e.pool, postgres.MigrateConfig{Schema: schema}); err != nil {
			return err
		}
		store, err := pgstore.New(ctx, e.pool, pgstore.Config{Schema: schema, MaxConns: 32})
		if err != nil {
			return err
		}
		defer store.Close()
		sides = append(sides, side{schema, func() (float64, error) { return appendFor(ctx, store, 32, slot/4) }})
	}
	if err := postgres.IndexEvents(ctx, e.pool, "indexed"); err != nil {
		return err
	}
	rates, err := compare("appends/s, 32 callers", sides...)
	if err == nil {
		fmt.Printf("  appends with ÷ without indexes: %.2f\n", median(divide(rates[0], rates[1])))
	}
	return err
}

// sparseLogSQL writes $1 events. Every $2nd has the rare type and category.
const sparseLogSQL = `
INSERT INTO daybook.events (version, id, partition, stream_id, type, data)
SELECT n % 20 + 1, lpad(to_hex(n), 32, '0')::uuid, 0, CASE n % $2::int WHEN 0 THEN 'audit-' ELSE 'account-' END || n / 20,
       CASE n % $2::int WHEN 0 THEN 'audit.opened' ELSE 'account.deposited' END, $3
  FROM generate_series(1, $1::int) AS n`
