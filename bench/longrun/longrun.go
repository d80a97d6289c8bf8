// Package longrun measures how the costs of an App grow over time. Each measurement prints its details and verifies the
// results of its load.
package longrun

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// tableCounts holds a number for each table.
type tableCounts map[string]float64

// readTableCounts runs a query that returns tables and numbers.
func readTableCounts(ctx context.Context, pool *pgxpool.Pool, sql string) (tableCounts, error) {
	counts := tableCounts{}
	var table string
	var n float64
	rows, _ := pool.Query(ctx, sql)
	_, err := pgx.ForEachRow(rows, []any{&table, &n}, func() error {
		counts[table] += n
		return nil
	})
	return counts, err
}

func (c tableCounts) sum() (total float64) {
	for _, n := range c {
		total += n
	}
	return total
}

// printGrowth prints the totals, and the tables whose early or late count is at least least.
func printGrowth(title string, early, late tableCounts, least float64) {
	fmt.Printf("  %s: %.1f → %.1f\n", title, early.sum(), late.sum())
	for _, table := range slices.Sorted(maps.Keys(late)) {
		if max(early[table], late[table]) >= least {
			fmt.Printf("    %s: %.1f → %.1f\n", table, early[table], late[table])
		}
	}
}

// checkValue verifies the number that a query returns.
func checkValue(ctx context.Context, pool *pgxpool.Pool, sql string, want int64) error {
	var got int64
	err := pool.QueryRow(ctx, sql).Scan(&got)
	if err == nil && got != want {
		err = fmt.Errorf("%s: got %d, want %d", sql, got, want)
	}
	return err
}
