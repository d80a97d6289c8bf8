package jobs

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/base/backoff"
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

// readBlocks returns the counts of all sessions so far. It uses pg_stat_statements, which has them as soon as a statement
// ends; a session can report to pg_statio_user_tables ten seconds late.
func readBlocks(ctx context.Context, pool *pgxpool.Pool) (blocks, error) {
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
	return counts, err
}

// countBlocks counts the blocks while work runs, and for the duration linger after it.
func countBlocks(ctx context.Context, pool *pgxpool.Pool, linger time.Duration, work func() error) (blocks, error) {
	before, err := readBlocks(ctx, pool)
	if err != nil {
		return nil, err
	}
	if err := work(); err != nil {
		return nil, err
	}
	backoff.Sleep(ctx, linger) // the workers' blocks of this time count too
	after, err := readBlocks(ctx, pool)
	return after.without(before, 1), err
}

// idleBlocks returns the blocks that the App's polling costs in one idleTime.
func idleBlocks(ctx context.Context, pool *pgxpool.Pool) (blocks, error) {
	backoff.Sleep(ctx, idleTime) // polling slows down
	return countBlocks(ctx, pool, idleTime, func() error { return nil })
}

// without subtracts a multiple of other from each statement's count, down to zero.
func (b blocks) without(other blocks, times float64) blocks {
	rest := blocks{}
	for statement, n := range b {
		rest[statement] = max(n-other[statement]*times, 0)
	}
	return rest
}

// withoutPolling subtracts whole periods of idle polling, because even a short job can coincide with a renewal.
func (b blocks) withoutPolling(idle blocks, elapsed time.Duration) blocks {
	return b.without(idle, math.Ceil(elapsed.Seconds()/idleTime.Seconds()))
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
