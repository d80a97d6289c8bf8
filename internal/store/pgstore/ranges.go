package pgstore

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/migrator"
	"github.com/daybook-go/daybook/internal/store/session"
	"github.com/daybook-go/daybook/internal/store/streamread"
)

// rangesAhead is the room to keep ahead of the log, in multiples of [postgres.MigrateConfig.RangeSize].
const rangesAhead = 2

// ranges caches the layout of the table partitions.
type ranges struct {
	size    atomic.Int64 // positions in the smallest table partition
	lowAt   atomic.Int64 // the position from which more partitions are needed
	working atomic.Bool
	layout  atomic.Pointer[streamread.Layout]
	hints   streamread.Hints
}

func (r *ranges) low(position int64) bool { return position >= r.lowAt.Load() }

// EnsureRanges adds table partitions until they have room for twice [postgres.MigrateConfig.RangeSize] positions.
// [Store.Run] and [Store.Append] do this automatically. Any number of processes may call it concurrently, and it needs
// no DDL rights. It also advances the position sequence after a failover, or if the sequence is behind the log.
func (s *Store) EnsureRanges(ctx context.Context) error { return s.ensureRanges(ctx, rangesAhead) }

func (s *Store) ensureRanges(ctx context.Context, ahead int64) error {
	fault, err := s.sequenceFault(ctx)
	if err != nil {
		return err
	}
	var added int
	if err := s.pool.maintenance(ctx).QueryRow(ctx, s.sql.ensureRanges, ahead).Scan(&added); err != nil {
		return fmt.Errorf("postgres: add table partitions: %w", session.MarkOutage(err))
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
	var top, size, drawn int64
	if err := s.pool.QueryRow(ctx, s.sql.rangesTop).Scan(&starts, &top, &size, &drawn); err != nil {
		return fmt.Errorf("postgres: list table partitions: %w", session.MarkOutage(err))
	}
	s.ranges.layout.Store(streamread.NewLayout(s.cfg.Schema, s.sql.streams, starts, &s.ranges.hints))
	s.sql.bounds.Update(starts, drawn)
	s.sql.tags.Bounds.Update(starts, drawn)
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
       (SELECT s.range_size FROM {schema}.store s WHERE s.singleton), (` + eventlog.LastDrawnSQL + `) FROM {schema}.ranges r`
)

// TimelineStart returns the position at which the log resumed after the latest failover or point-in-time recovery, or zero
// if there was none. A message at or below it that comes from a broker or a cache may belong to a lost commit. It does
// not query the database; [Outbox.SafeHead] brings it up to date. While a failover is not yet recorded, it is above
// every position.
func (o *Outbox) TimelineStart() eventstore.Position {
	return eventstore.PositionAt(o.log.store.head.timelineStart.Load())
}

// maxCheckpoint returns the highest valid checkpoint of a reader. It includes the positions skipped in a failover,
// where nothing will be stored.
func (s *Store) maxCheckpoint() int64 { return max(s.head.highest.Load(), s.head.timelineStart.Load()) }

// sequenceFault returns the reason why the position sequence must be advanced before the next append, or "" if there is
// none.
func (s *Store) sequenceFault(ctx context.Context) (string, error) {
	var target *int64
	var drawn, recorded, timeline int64
	if err := s.pool.QueryRow(ctx, migrator.Expand(sequenceFaultSQL, s.cfg.Schema)).Scan(&target, &drawn, &recorded, &timeline); err != nil {
		return "", fmt.Errorf("postgres: check the position sequence: %w", session.MarkOutage(err))
	}
	switch {
	case target != nil:
		return fmt.Sprintf("the position sequence is at %d, behind the log at %d", drawn, *target), nil
	case timeline != 0 && timeline != recorded:
		return fmt.Sprintf("a failover or recovery changed the timeline from %d to %d", recorded, timeline), nil
	}
	return "", nil
}

// repairSequence advances the position sequence if necessary. Otherwise it writes nothing.
func (s *Store) repairSequence(ctx context.Context) error {
	fault, err := s.sequenceFault(ctx)
	if err != nil || fault == "" {
		return err
	}
	if err := s.EnsureRanges(ctx); err != nil {
		return fmt.Errorf("postgres: %s, and advancing the sequence failed: %w: call ensure_ranges(2) on the primary as the schema's owner", fault, err)
	}
	return nil
}

// positionTaken reports whether an append drew a position that is already stored.
func positionTaken(err error) bool {
	var pgErr *pgconn.PgError
	return errors.As(err, &pgErr) && pgErr.Code == "23505" && strings.HasSuffix(pgErr.ConstraintName, "_pkey") &&
		(strings.TrimRight(pgErr.TableName, "0123456789") == "events_" || strings.TrimRight(pgErr.TableName, "0123456789") == "outbox_")
}

const sequenceFaultSQL = `
SELECT {schema}.sequence_target(), (` + eventlog.LastDrawnSQL + `), s.timeline, {schema}.server_timeline() FROM {schema}.store s WHERE s.singleton`
