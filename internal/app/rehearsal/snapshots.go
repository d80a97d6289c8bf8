package rehearsal

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pagesize"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/snapshot"
)

// snapshotsSQL selects a page with one snapshot of each stream: the newest whose fingerprint begins with $3, or else
// another one with version 0 and without its data. Only an erasure count can follow that prefix.
var snapshotsSQL = pagesize.SQL("e.stream_id, e.version, e.position, e.content_type, e.data", `
SELECT DISTINCT ON (s.stream_id) s.stream_id, s.position, s.content_type,
       CASE WHEN own THEN s.version ELSE 0 END AS version, CASE WHEN own THEN s.data ELSE '' END AS data
  FROM {schema}.stream_snapshots s, starts_with(s.fingerprint, $3) own
 WHERE s.stream_id > $1 AND s.stream_id < $2 ORDER BY s.stream_id, own DESC, s.version DESC LIMIT 1000`,
	"stream_id", "octet_length(e.data)", pagesize.Bytes)

// snapshotCursor reads the snapshots of a range of streams in pages, beside their events.
type snapshotCursor struct {
	db          pgsql.DB
	schema      string
	fingerprint string // empty if the code takes no snapshots
	after, end  string
	page        []storedSnapshot
	exhausted   bool
}

type storedSnapshot struct {
	stream string
	snapshot.Snapshot
}

// find returns the snapshot of a stream that has the cursor's format, and whether the stream has any. Streams must be
// passed in byte order.
func (c *snapshotCursor) find(ctx context.Context, stream eventstore.StreamID) (_ snapshot.Snapshot, exists bool, _ error) {
	for c.fingerprint != "" && !c.exhausted {
		if len(c.page) == 0 {
			if err := c.next(ctx); err != nil {
				return snapshot.Snapshot{}, false, err
			}
			continue
		}
		switch first, name := c.page[0], stream.String(); {
		case first.stream == name:
			return first.Snapshot, true, nil
		case first.stream > name:
			return snapshot.Snapshot{}, false, nil
		}
		c.page = c.page[1:]
	}
	return snapshot.Snapshot{}, false, nil
}

func (c *snapshotCursor) next(ctx context.Context) (err error) {
	rows, _ := c.db.Query(ctx, pgsql.Expand(snapshotsSQL, c.schema), c.after, c.end, c.fingerprint)
	c.page, err = pgx.CollectRows(rows, func(row pgx.CollectableRow) (s storedSnapshot, err error) {
		var position int64
		err = row.Scan(&s.stream, &s.Version, &position, &s.ContentType, &s.Data)
		s.Position = eventstore.PositionAt(position)
		return s, err
	})
	c.exhausted = len(c.page) == 0
	if !c.exhausted {
		c.after = c.page[len(c.page)-1].stream
	}
	return err
}
