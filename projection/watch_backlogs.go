package projection

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/parking"
)

// watchedBacklogs has the backlog of each tenant that is behind in a watched view.
type watchedBacklogs map[string]watchedBacklog

// watchedBacklog is a backlog as it was first seen at its position, so that a stall is reported once.
type watchedBacklog struct {
	*StaleError
	since time.Time
}

// stalled reports whether a tenant's backlog has made no progress for stallLimit.
func (w watchedBacklogs) stalled(tenant string, now time.Time) bool {
	b, behind := w[tenant]
	return behind && now.Sub(b.since) >= stallLimit
}

// readBacklogs refreshes s.backlogs.
func (s *watchSource) readBacklogs(ctx context.Context) error {
	ref := s.view.ConsumerRef()
	found := watchedBacklogs{}
	err := queryByIndex(ctx, s.pool, func(rows pgx.Rows) error {
		var tenant string
		var have, want int64
		_, err := pgx.ForEachRow(rows, []any{&tenant, &have, &want}, func() error {
			b, known := s.backlogs[tenant]
			if !known || b.Version != s.version || b.Have.Ordinal() != have {
				b.since = time.Now()
				b.StaleError = &StaleError{
					Projection: ref.Name, Version: s.version, Want: eventstore.PositionAt(want), Have: eventstore.PositionAt(have),
					Behind: want - have, Err: errNoProgress,
				}
			}
			found[tenant] = b
			return nil
		})
		return err
	}, pgsql.Expand(watchedBacklogsSQL, ref.Store), ref.Name, s.version)
	if err == nil {
		s.backlogs = found
	}
	return err
}

const watchedBacklogsSQL = `
SELECT b.tenant, min(b.first_position) - 1, max(b.last_position) FROM (` + parking.BacklogsSQL + `) b
 WHERE b.consumer = $1 AND b.version = $2 GROUP BY b.tenant`
