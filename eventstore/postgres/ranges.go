package postgres

import (
	"context"
	"fmt"
	"sync/atomic"

	"github.com/daybook-go/daybook/eventstore/postgres/internal/streamread"
)

const (
	// rangesAhead is the number of empty table partitions to keep ahead of the log.
	rangesAhead = 2
	// manyRanges is the number of table partitions above which a generic plan takes too many locks.
	manyRanges = 16
)

// ranges caches the layout of the table partitions.
type ranges struct {
	count   atomic.Int64
	size    atomic.Int64 // positions per table partition
	lowAt   atomic.Int64 // the position from which more partitions are needed
	working atomic.Bool
	layout  atomic.Pointer[streamread.Layout]
}

func (r *ranges) many() bool { return r.count.Load() > manyRanges }

func (r *ranges) low(position int64) bool { return position >= r.lowAt.Load() }

// EnsureRanges adds table partitions until two empty ones are ahead of the log. [Store.Run] and [Store.Append] do this
// automatically. Any number of processes may call it concurrently, and it needs no DDL rights. It also advances the
// position sequence after a failover, or if the sequence is behind the log.
func (s *Store) EnsureRanges(ctx context.Context) error { return s.ensureRanges(ctx, rangesAhead) }

func (s *Store) ensureRanges(ctx context.Context, ahead int64) error {
	fault, err := s.sequenceFault(ctx)
	if err != nil {
		return err
	}
	var added int
	if err := s.pool.QueryRow(ctx, s.sql.ensureRanges, ahead).Scan(&added); err != nil {
		return fmt.Errorf("postgres: add table partitions: %w", markOutage(err))
	}
	if fault != "" {
		s.cfg.Logger.Warn("daybook: advanced the position sequence", "reason", fault)
	}
	if added > 0 {
		s.cfg.Logger.Info("daybook: added table partitions ahead of the log", "ranges", added)
	}
	return s.readRanges(ctx)
}

func (s *Store) readRanges(ctx context.Context) error {
	var starts []int64
	var top, size int64
	if err := s.pool.QueryRow(ctx, s.sql.rangesTop).Scan(&starts, &top, &size); err != nil {
		return fmt.Errorf("postgres: list table partitions: %w", markOutage(err))
	}
	s.ranges.layout.Store(streamread.NewLayout(s.cfg.Schema, s.sql.streams, starts))
	s.ranges.count.Store(int64(len(starts)))
	s.ranges.size.Store(size)
	s.ranges.lowAt.Store(top - size)
	return nil
}

// addRangesFor adds enough table partitions for an append of n positions. A burst of appends can outrun the partitions
// that were added in advance.
func (s *Store) addRangesFor(ctx context.Context, n int) error {
	return s.ensureRanges(ctx, rangesAhead+int64(n)/max(s.ranges.size.Load(), 1))
}

// ensureRangesSoon starts EnsureRanges in the background, unless it is already running there.
func (s *Store) ensureRangesSoon() {
	s.inBackground(&s.ranges.working, s.EnsureRanges, "daybook: adding table partitions failed; appends will fail when the last one is full")
}

const (
	ensureRangesSQL = `SELECT {schema}.ensure_ranges($1::int)`

	rangesTopSQL = `
SELECT array_agg(r.first_position ORDER BY r.first_position), coalesce(max(r.next_position), 1),
       (SELECT s.range_size FROM {schema}.store s WHERE s.singleton) FROM {schema}.ranges r`
)
