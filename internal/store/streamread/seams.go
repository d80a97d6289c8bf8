package streamread

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/streamend"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// suspectGap is a tenth of the positions that the log skips at least after a failover.
const suspectGap = 1_000_000

// seams has the events with which the queries of a read have ended, if a wide gap follows them. A failover may have lost
// such an event, and the next query has then continued another history.
type seams struct {
	versions, positions []int64
	ids                 []pgtype.UUID
}

// add takes the last event of one query, and the first position of the next.
func (s *seams) add(before streamend.Event, after int64) {
	if before.Version > 0 && after-before.Position >= suspectGap {
		s.versions = append(s.versions, before.Version)
		s.positions = append(s.positions, before.Position)
		s.ids = append(s.ids, pgtype.UUID{Bytes: before.ID, Valid: true})
	}
}

// checkSeams fails if one of the events is no longer stored. It saves round trips by waiting for the end of the read, or
// for as many events as a query may lock table partitions.
func (c *Cursor) checkSeams(ctx context.Context, db pgsql.DB, s *seams) error {
	if len(s.ids) == 0 || len(s.ids) < blockPartitions && !c.Done() {
		return nil
	}
	var lost int64
	err := db.QueryRow(ctx, c.layout.sql.LostVersion, c.stream, s.versions, s.ids, s.positions).Scan(&lost)
	*s = seams{}
	if err != nil || lost == 0 {
		return err
	}
	return fmt.Errorf("%w: version %d was lost or deleted during the read: read the stream again", eventstore.ErrBusy, lost)
}

const lostVersionSQL = `
SELECT coalesce(min(u.version), 0) FROM unnest($2::bigint[], $3::uuid[], $4::bigint[]) AS u(version, id, position)
 WHERE NOT {schema}.is_event($1, u.version, u.id, u.position)`
