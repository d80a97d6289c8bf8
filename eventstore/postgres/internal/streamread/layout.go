// Package streamread reads one stream from the partitioned events table, page by page.
//
// A cached plan locks and probes every table partition that its text does not exclude, and planning with the parameter
// values costs more than the read. On a table of many partitions, the queries therefore carry their position bounds
// as literals. They name only the parent table, which has the grants.
package streamread

import (
	"fmt"
	"slices"
	"sync"
)

const (
	// fewPartitions is the number of table partitions up to which one unbounded query is faster than two bounded ones.
	// With their indexes and the parent, that many fit PostgreSQL's 16 fast-path locks.
	fewPartitions = 7
	// blockPartitions is the number of table partitions that each query for the rest of a stream covers.
	blockPartitions = 16
	// recentPartitions covers the current table partition, the previous one and the two empty ones ahead.
	recentPartitions = 4
)

// Layout has the queries for a list of table partitions. It is safe for concurrent use. An outdated list gives the same
// results, because the last partition's queries have no upper bound.
type Layout struct {
	sql           Statements
	starts        []int64
	single, block []func() Queries
	recent        func() Queries
}

// NewLayout takes the first position of each table partition, in ascending order.
func NewLayout(schema string, sql Statements, starts []int64) *Layout {
	span := func(first, count int) func() Queries {
		return sync.OnceValue(func() Queries {
			var bounds string
			if first > 0 {
				bounds = fmt.Sprint(" AND e.position >= ", starts[first])
			}
			if next := first + count; next < len(starts) {
				bounds += fmt.Sprint(" AND e.position < ", starts[next])
			}
			return newQueries(schema, bounds, first+count >= len(starts))
		})
	}
	l := &Layout{sql: sql, starts: starts, recent: span(len(starts)-recentPartitions, recentPartitions)}
	for i := range starts {
		l.single = append(l.single, span(i, 1))
		if i%blockPartitions == 0 {
			l.block = append(l.block, span(i, blockPartitions))
		}
	}
	return l
}

// Few reports whether one query reads all table partitions.
func (l *Layout) Few() bool { return len(l.starts) <= fewPartitions }

// indexOf returns the table partition that holds a position.
func (l *Layout) indexOf(position int64) int {
	next, _ := slices.BinarySearch(l.starts, position+1)
	return max(next-1, 0)
}
