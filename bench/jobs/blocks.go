package jobs

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/backoff"
)

// idleTime covers one renewal of the default lease.
const idleTime = 10 * time.Second / 3

// blocks holds, for each statement, the blocks of tables and indexes that it found in memory or read.
type blocks map[string]float64

func (b blocks) sum() (total float64) {
	for _, n := range b {
		total += n
	}
	return total
}

// countBlocks counts the blocks of all sessions while work runs. It uses pg_stat_statements, which has the counts as soon
// as a statement ends; a session can report to pg_statio_user_tables ten seconds late.
func countBlocks(ctx context.Context, pool *pgxpool.Pool, work func() error) (_ blocks, seconds float64, _ error) {
	if _, err := pool.Exec(ctx, "SELECT pg_stat_statements_reset()"); err != nil {
		return nil, 0, err
	}
	start := time.Now()
	if err := work(); err != nil {
		return nil, 0, err
	}
	seconds = time.Since(start).Seconds()
	counts := blocks{}
	var statement string
	var n float64
	rows, _ := pool.Query(ctx, `
		SELECT query, shared_blks_hit + shared_blks_read + local_blks_hit + local_blks_read FROM pg_stat_statements
		 WHERE query NOT LIKE '%pg_stat_statements%'`)
	_, err := pgx.ForEachRow(rows, []any{&statement, &n}, func() error {
		counts[strings.Join(strings.Fields(statement), " ")] += n
		return nil
	})
	return counts, seconds, err
}

// idleBlocks returns the blocks per second that the App's polling costs.
func idleBlocks(ctx context.Context, pool *pgxpool.Pool) (blocks, error) {
	backoff.Sleep(ctx, idleTime) // polling slows down
	counts, seconds, err := countBlocks(ctx, pool, func() error {
		backoff.Sleep(ctx, idleTime)
		return ctx.Err()
	})
	for statement := range counts {
		counts[statement] /= seconds
	}
	return counts, err
}

// without subtracts the polling of some seconds.
func (b blocks) without(idle blocks, seconds float64) blocks {
	rest := blocks{}
	for statement, n := range b {
		rest[statement] = max(n-idle[statement]*seconds, 0)
	}
	return rest
}

// printGrowth prints the totals, and the five statements that grew most, if they grew by 1% of the smaller total.
func printGrowth(title string, small, large blocks) {
	fmt.Printf("  %s: %.0f → %.0f blocks\n", title, small.sum(), large.sum())
	growth := func(statement string) float64 { return large[statement] - small[statement] }
	statements := slices.SortedFunc(maps.Keys(large), func(a, b string) int { return cmp.Compare(growth(b), growth(a)) })
	for _, statement := range statements[:min(5, len(statements))] {
		if growth(statement) >= small.sum()/100 {
			fmt.Printf("    %.0f → %.0f: %.400s\n", small[statement], large[statement], statement)
		}
	}
}
