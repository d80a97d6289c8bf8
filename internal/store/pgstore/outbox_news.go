package pgstore

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/logtail"
)

// maxNews is the number of outbox rows at which readWithRows gives up. The topics' consumers then read their own pages.
const maxNews = 1024

// readWithRows reads a page of the log and the outbox rows at the same positions, for all consumers of the process. It
// takes one round trip after a wake-up. A poll rarely finds anything, so it reads the outbox only if the head has moved.
func (s *Store) readWithRows(ctx context.Context, after int64, f eventstore.Filter, limit int, q logtail.RowQuery) (protocol.Page, logtail.Rows, error) {
	var (
		page protocol.Page
		rows logtail.Rows
		err  error
	)
	queue := func(p *pipeline, upTo int64) { s.queueRows(p, after, upTo, q, &rows) }
	if after < s.head.safe.Load() || s.headIsStale() {
		page, err = s.readPageAnd(ctx, after, f, limit, queue)
	} else if page, err = s.readPage(ctx, after, f, limit); err != nil || page.Through.Ordinal() == after {
		return page, rows, err
	} else {
		p := s.newReadPipeline()
		p.add(setSafeSQL, nil, fmt.Sprint(page.Through.Ordinal()))
		queue(p, page.Through.Ordinal())
		err = s.run(ctx, p)
	}
	// A fault of the outbox, such as a detached table partition, must not stop the consumers of the log.
	if _, rejected := errors.AsType[*pgconn.PgError](err); rejected || errors.Is(err, eventstore.ErrHistory) {
		page, err = s.readPage(ctx, after, f, limit)
		return page, logtail.Rows{}, err
	}
	return page, rows, err
}

// queueRows adds the query for the rows in (after, upTo], between two checks; see [pipeline.addRead]. It changes planner
// settings, so it must come last in p.
func (s *Store) queueRows(p *pipeline, after, upTo int64, q logtail.RowQuery, got *logtail.Rows) {
	from := after + 1
	if q.Spanning {
		from = eventlog.BlockStart(after)
	}
	news := s.bound(p, s.sql.news, from)
	plans := "auto"
	if s.prepares(p) {
		plans = "force_generic_plan"
	}
	p.add(s.sql.beforeNews, nil, after, upTo, plans)
	p.add(news, func(rows pgx.Rows) (err error) {
		got.List, err = collectRows(rows)
		got.Complete = len(got.List) < maxNews
		return err
	}, after, upTo, from, q.Topics, maxNews)
	p.add(s.sql.afterNews, func(rows pgx.Rows) (err error) {
		got.Cleaned, err = pgx.CollectOneRow(rows, pgx.RowTo[int64])
		return err
	}, after, upTo)
}

func collectRows(rows pgx.Rows) (list []logtail.Row, err error) {
	var d eventlog.Decoder
	for rows.Next() {
		var row logtail.Row
		var topic pgtype.DriverBytes
		if raw := rows.RawValues(); raw[len(raw)-1] != nil {
			row.RecordedEvent, err = d.Event(rows, &row.Last, &topic)
			row.Stream, row.Whole = eventstore.StreamID{}, true
		} else {
			var first int64
			dest := make([]any, len(raw))
			dest[0], dest[1], dest[2] = &row.Last, &topic, &first
			err = rows.Scan(dest...)
			row.Position = eventstore.PositionAt(first)
		}
		if err != nil {
			return nil, err
		}
		row.Topic = d.Intern(topic)
		list = append(list, row)
	}
	return list, rows.Err()
}

const (
	// newsColumns has the headers and the data only of rows that are one message of at most 4 KiB.
	newsColumns = `o.last_position, o.topic, o.first_position, 0::bigint, o.recorded_at, o.id, o.partition, o.schema_version, o.flags, ''::text, o.key, o.type,
       o.content_type, o.tenant, o.correlation_id, o.causation_id, o.actor, CASE WHEN x.whole THEN o.headers END, CASE WHEN x.whole THEN o.data END`
	newsWhole = `LATERAL (SELECT octet_length(o.data) + octet_length(o.headers) <= 4096 AS whole) x`

	newsSQL = `
SELECT ` + newsColumns + `
  FROM {schema}.outbox o, ` + newsWhole + `
 WHERE o.first_position >= $3::bigint AND o.first_position <= $2::bigint AND o.last_position > $1::bigint AND o.topic = ANY ($4::text[])
   AND o.first_position <= coalesce(nullif(current_setting('daybook.safe', true), ''), '0')::bigint /*bound o.first_position*/
 ORDER BY o.first_position LIMIT $5`

	// beforeNewsSQL has the settings of outboxPlansSQL, for the same reasons.
	beforeNewsSQL = `
SELECT set_config('plan_cache_mode', $3::text, true), ` + pgsql.IndexOrderSQL + requireNews

	// afterNewsSQL follows the rows, so that a row that is missing from them is at or below its result.
	afterNewsSQL = `SELECT s.outbox_cleaned` + requireNews

	requireNews = `
  FROM {schema}.store s WHERE s.singleton AND {schema}.require_history(greatest($1::bigint, s.outbox_cleaned), $2::bigint, 'outbox')`
)
