package pgstore

import (
	"cmp"
	"context"
	"math/bits"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pagesize"
	"github.com/daybook-go/daybook/internal/worker/logtail"
)

// maxCommitRows is the number of rows at which readCommits gives up.
const maxCommitRows = 3 * logtail.MaxFetched

// readCommits returns all rows after a final position, if they are few and small, and fill the positions without a gap.
// No open append can then write among them, so the safe head rises without its costly query. It reports false in any
// other case, also after an error, which the usual read then reports.
func (s *Store) readCommits(ctx context.Context, after int64) (logtail.Commit, bool) {
	since, _ := s.breaks.since(after)
	from, upTo := max(since+1, eventlog.BlockStart(after)), after+logtail.MaxFetched
	p := s.newReadPipeline()
	sql := s.bound(p, s.sql.commits, from)
	if !s.prepares(p) {
		return logtail.Commit{}, false
	}
	var rows []logtail.Row
	p.add(s.sql.beforeNews, nil, after, upTo, "force_generic_plan")
	p.add(sql, func(result pgx.Rows) (err error) {
		rows, err = collectCommitRows(result)
		return err
	}, after, upTo, from, maxCommitRows)
	known, hints, wakeUps := s.head.highest.Load(), s.tail.BeginReading(), int64(s.wake.Generation())
	if err := s.run(ctx, p); err != nil || len(rows) == maxCommitRows {
		return logtail.Commit{}, false
	}
	c, ok := commitOfRows(after, rows)
	if !ok || c.Last < known {
		return logtail.Commit{}, false
	}
	s.breaks.record(c.Last, true)
	s.raiseHead(after, c.Last)
	s.tail.EndReading(hints, c.Last)
	raise(&s.head.wakeUps, wakeUps)
	return c, true
}

// collectCommitRows reads the result of commitsSQL. It returns no rows if one of them is too large.
func collectCommitRows(rows pgx.Rows) (list []logtail.Row, err error) {
	var d eventlog.Decoder
	for rows.Next() {
		if raw := rows.RawValues(); raw[len(raw)-1] == nil {
			return nil, nil
		}
		var row logtail.Row
		var topic pgtype.DriverBytes
		if row.RecordedEvent, err = d.Event(rows, &row.Last, &topic); err != nil {
			return nil, err
		}
		row.Topic = d.Intern(topic)
		list = append(list, row)
	}
	return list, rows.Err()
}

// commitOfRows reports false unless the rows fill the positions that directly follow after.
func commitOfRows(after int64, rows []logtail.Row) (logtail.Commit, bool) {
	c := logtail.Commit{After: after}
	var runs []logtail.Row // the outbox rows that refer to events
	var filled uint64      // a bit for each position
	for _, row := range rows {
		switch {
		case row.Last-after > logtail.MaxFetched:
			return c, false
		case row.Version == 0:
			row.Stream = eventstore.StreamID{}
			c.Messages = append(c.Messages, row.OutboxMessage)
		case row.Topic == "":
			c.Events = append(c.Events, row.RecordedEvent)
		default:
			runs = append(runs, row)
			continue
		}
		filled |= 1 << (row.Last - after - 1)
	}
	c.Last = after + int64(bits.Len64(filled))
	for _, run := range runs {
		for _, e := range c.Events {
			if e.Stream == run.Stream && e.Position.Compare(run.Position) >= 0 && e.Position.Ordinal() <= run.Last {
				c.Messages = append(c.Messages, eventstore.OutboxMessage{RecordedEvent: e, Topic: run.Topic})
			}
		}
	}
	sortCommit(c)
	return c, filled != 0 && filled&(filled+1) == 0
}

func sortCommit(c logtail.Commit) {
	slices.SortFunc(c.Events, func(a, b eventstore.RecordedEvent) int { return a.Position.Compare(b.Position) })
	slices.SortFunc(c.Messages, func(a, b eventstore.OutboxMessage) int {
		return cmp.Or(a.Position.Compare(b.Position), cmp.Compare(a.Topic, b.Topic))
	})
}

// commitsSQL reads the events and the outbox rows that end after $1, in one snapshot. No such row begins before $3. An event
// has no topic, and a message with its own payload has the version 0. The last limit has the second check of
// [pipeline.addRead], and gives no rows if messages after $1 were cleaned. A missing event needs no check, because it is a gap.
var commitsSQL = `
(SELECT e.position, '' COLLATE "C", ` + eventlog.CappedColumns("8192") + `
   FROM {schema}.events e WHERE e.position > $1::bigint /*bound e.position*/ ORDER BY e.position LIMIT $4)
UNION ALL
(SELECT e.last_position, e.topic, e.first_position, coalesce(e.from_version, 0), e.recorded_at, coalesce(e.id, '00000000-0000-0000-0000-000000000000'),
        e.partition, e.schema_version, e.flags, coalesce(e.stream_id, ''), e.key, e.type, e.content_type, e.tenant, e.correlation_id, e.causation_id, e.actor,
        CASE WHEN octet_length(e.headers) <= 8192 THEN e.headers END,
        CASE WHEN e.data IS NULL THEN '' WHEN ` + pagesize.EventSize + ` <= 8192 THEN e.data END
   FROM {schema}.outbox e WHERE e.first_position >= $3::bigint AND e.last_position > $1::bigint /*bound e.first_position*/
  ORDER BY e.first_position LIMIT $4)
LIMIT CASE WHEN (` + afterNewsSQL + `) <= $1::bigint THEN $4::bigint ELSE 0 END`
