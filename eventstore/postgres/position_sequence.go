package postgres

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/ops/statussql"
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
	if err := s.pool.QueryRow(ctx, expand(sequenceFaultSQL, s.cfg.Schema)).Scan(&target, &drawn, &recorded, &timeline); err != nil {
		return "", fmt.Errorf("postgres: check the position sequence: %w", markOutage(err))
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
SELECT {schema}.sequence_target(), (` + statussql.LastDrawn + `), s.timeline, {schema}.wal_timeline() FROM {schema}.store s WHERE s.singleton`
