package postgres

import (
	"context"
	"fmt"
	"sync/atomic"

	"github.com/daybook-go/daybook/eventstore/postgres/internal/streamread"
)

const (
	// rangesAhead is how many empty ranges are kept in front of the log.
	rangesAhead = 2
	// manyRanges is the number of ranges from which on a statement that is not planned with its values locks too much.
	manyRanges = 16
)

// ranges is what this process knows of the ranges of positions.
type ranges struct {
	count   atomic.Int64
	size    atomic.Int64 // positions in one range
	lowAt   atomic.Int64 // from this position on more ranges are needed
	working atomic.Bool
	layout  atomic.Pointer[streamread.Layout]
}

func (r *ranges) many() bool { return r.count.Load() > manyRanges }

func (r *ranges) low(position int64) bool { return position >= r.lowAt.Load() }

// EnsureRanges adds ranges of positions until enough of them lie ahead. [Store.Run] and Append do so by themselves; it
// may be called by any number of processes at once, also by a role without DDL rights. It also advances the position
// sequence after a failover, and when the sequence is behind the log.
func (s *Store) EnsureRanges(ctx context.Context) error { return s.ensureRanges(ctx, rangesAhead) }

func (s *Store) ensureRanges(ctx context.Context, ahead int64) error {
	fault, err := s.sequenceFault(ctx)
	if err != nil {
		return err
	}
	var added int
	if err := s.pool.QueryRow(ctx, s.sql.ensureRanges, ahead).Scan(&added); err != nil {
		return fmt.Errorf("postgres: add ranges: %w", markOutage(err))
	}
	if fault != "" {
		s.cfg.Logger.Warn("daybook: advanced the position sequence", "reason", fault)
	}
	if added > 0 {
		s.cfg.Logger.Info("daybook: ranges added ahead of the log", "ranges", added)
	}
	return s.readRanges(ctx)
}

func (s *Store) readRanges(ctx context.Context) error {
	var starts []int64
	var top, size int64
	if err := s.pool.QueryRow(ctx, s.sql.rangesTop).Scan(&starts, &top, &size); err != nil {
		return fmt.Errorf("postgres: read ranges: %w", markOutage(err))
	}
	s.ranges.layout.Store(streamread.NewLayout(s.cfg.Schema, s.sql.streams, starts))
	s.ranges.count.Store(int64(len(starts)))
	s.ranges.size.Store(size)
	s.ranges.lowAt.Store(top - size)
	return nil
}

// makeRoom adds ranges for an append of n events that found none. A burst can be faster than the adding ahead of need.
func (s *Store) makeRoom(ctx context.Context, n int) error {
	return s.ensureRanges(ctx, rangesAhead+int64(n)/max(s.ranges.size.Load(), 1))
}

// ensureRangesSoon runs EnsureRanges beside the caller, one at a time in this process.
func (s *Store) ensureRangesSoon() {
	s.inBackground(&s.ranges.working, s.EnsureRanges, "daybook: ranges are running out; appends will fail when the last is full")
}

const (
	ensureRangesSQL = `SELECT {schema}.ensure_ranges($1::int)`

	rangesTopSQL = `
SELECT array_agg(r.first_position ORDER BY r.first_position), coalesce(max(r.next_position), 1),
       (SELECT s.range_size FROM {schema}.store s WHERE s.singleton) FROM {schema}.ranges r`
)
