package tagsql

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/command/tagging"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// A read passes on its events in chunks of this size, so that the keys of their subjects are loaded together.
const chunkEvents, chunkBytes = 256, 1 << 20

// Read calls each with the events that q selects, in position order and from one snapshot. The events have only the
// fields that a fold needs. Read returns the error of each unchanged. each must not use db. inTx says that db is
// a caller's transaction.
func (t *Tags) Read(ctx context.Context, db pgsql.DB, inTx bool, q tagging.Query, each func(eventstore.RecordedEvent) error) error {
	statements := t.untimed
	if q.Now != nil {
		statements = t.timed
	}
	sql := statements.all
	args := []any{t.Hash(q.Key), q.Types, q.Name}
	var lowest int64
	if q.Known.Stamp != 0 {
		lowest = q.Known.Through
		sql = statements.resume
		args = append(args, t.tenant, inTx, q.Known.Stamp, q.Known.Through)
	}
	if !t.Bounds.Near(lowest) {
		// Try the current table partition first. An older event would be the first row, so each has not been called.
		err := readEvents(ctx, db, q.Name, t.Bounds.Current(sql), args, each, errOlder)
		if !errors.Is(err, errOlder) {
			return err
		}
	}
	return readEvents(ctx, db, q.Name, t.Bounds.From(sql, lowest), args, each, nil)
}

var errOlder = errors.New("the first tagged event lies below the bound")

// readEvents runs readSQL or resumeSQL. firstMissing, unless nil, is the error if the first event is not found.
func readEvents(ctx context.Context, db pgsql.DB, name, sql string, args []any, each func(eventstore.RecordedEvent) error, firstMissing error) error {
	var chunk []eventstore.RecordedEvent
	var failed error
	flush := func() {
		for i := 0; i < len(chunk) && failed == nil; i++ {
			failed = each(chunk[i])
		}
		chunk = chunk[:0]
	}
	rows, err := db.Query(ctx, sql, args...)
	if err != nil {
		return readError(name, err)
	}
	defer rows.Close()
	var d eventlog.Decoder
	for failed == nil && rows.Next() {
		switch state := rows.RawValues()[colState]; {
		case string(state) == "not ready":
			return notReady(name)
		case string(state) == "outdated":
			return tagging.ErrOutdated
		case state != nil && firstMissing != nil:
			return firstMissing
		case state != nil:
			return &eventstore.HistoryError{Reason: fmt.Sprintf("the tagged event at position %s is missing", state), Remedy: "attach its table partition again"}
		}
		firstMissing = nil
		e, err := decode(&d, rows)
		if err != nil {
			return readError(name, err)
		}
		if chunk = append(chunk, e); len(chunk) == chunkEvents || d.Bytes > chunkBytes {
			flush()
			d.Bytes = 0
		}
	}
	if rows.Close(); rows.Err() != nil {
		return readError(name, rows.Err())
	}
	flush()
	return failed
}

func decode(d *eventlog.Decoder, rows pgx.Rows) (e eventstore.RecordedEvent, err error) {
	raw := rows.RawValues()
	e.Stream.Category, e.Stream.ID, _ = strings.Cut(string(raw[colStream]), "-")
	if err := d.FoldEvent(rows, &e); err != nil || raw[colHeaders] == nil {
		return e, err
	}
	var headers []byte
	targets := make([]any, len(raw))
	targets[colHeaders] = &headers
	if err = rows.Scan(targets...); err == nil {
		e.Metadata.Headers, err = protocol.DecodeHeaders(headers)
	}
	return e, err
}

// The columns of readSQL after [eventlog.FoldColumns].
const (
	colStream  = eventlog.FoldColumnCount + iota
	colHeaders // only for a type that the reader does not know, whose error depends on them
	colState   // "not ready", "outdated", the position of a missing event, or NULL
)

// reads holds readSQL and resumeSQL for one list of columns.
type reads struct{ all, resume string }

func newReads(schema, columns string) reads {
	expand := func(sql string) string { return pgsql.Expand(strings.Replace(sql, "{columns}", columns, 1), schema) }
	return reads{all: expand(readSQL), resume: expand(resumeSQL)}
}

// readSQL returns an extra row if the tag is not ready. Both parts thus use one snapshot, and the events need no sort.
// The range and its order keep a plan that was made on a small table from using an optional index.
const readSQL = readFromSQL + ` ORDER BY t.position)`

// resumeSQL is readSQL from position $7, with an extra first row unless the tag has the stamp $6.
const resumeSQL = `
SELECT NULL::bigint, NULL::bigint, NULL::timestamptz, NULL::uuid, NULL::int, NULL, NULL, NULL::int, NULL::bytea, NULL, NULL::bytea, 'outdated'
 WHERE ({schema}.tag_stamp($3, $4) = $6 AND (NOT $5 OR ` + readCommitted + `)) IS NOT TRUE
UNION ALL (` + readFromSQL + ` AND t.position >= (SELECT $7::bigint) ORDER BY t.position))`

// readCommitted is true if each statement has a new snapshot. An older one could lack events below the head.
const readCommitted = `current_setting('transaction_isolation') = 'read committed'`

// readFromSQL must use the primary key. If the statistics show few keys, the index of positions looks as cheap, but it
// visits the tags of all keys. The planner takes a range with unknown bounds to be narrow, so the key is repeated as a
// range, and subqueries hide the arguments.
const readFromSQL = `
SELECT NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, 'not ready'
  FROM {schema}.tagged_types y WHERE y.type = ANY ($2) AND y.name = $3 AND y.ready HAVING count(*) < cardinality($2::text[])
UNION ALL
(SELECT {columns}, e.stream_id, CASE WHEN e.type <> ALL ($2) THEN e.headers END,
        CASE WHEN e.position IS NULL THEN t.position::text END
   FROM {schema}.event_tags t
   LEFT JOIN LATERAL (SELECT * FROM {schema}.events x WHERE x.position BETWEEN t.position AND t.position /*bound x.position*/ ORDER BY x.position LIMIT 1) e ON true
  WHERE t.key = (SELECT $1::bytea) AND t.key BETWEEN (SELECT $1::bytea) AND (SELECT $1::bytea) AND t.types && $2`

// Head returns the head of a tag. Only a later statement is sure to see all events up to it. inTx is as for [Tags.Read].
// The head stays below the events that the caller's transaction has appended.
func (t *Tags) Head(ctx context.Context, db pgsql.DB, inTx bool, name string) (head tagging.Head, _ error) {
	if err := db.QueryRow(ctx, t.head, name, t.tenant, inTx).Scan(&head.Position, &head.Stamp); err != nil {
		return tagging.Head{}, readError(name, err)
	}
	return head, nil
}

// headSQL has no stamp for a role that may not read the sequence. Such a role can still read all events of a tag.
const headSQL = `
SELECT CASE WHEN s.stamp IS NULL THEN 0 ELSE (` + eventlog.DrawnHeadSQL + `) END, coalesce(s.stamp, 0)
  FROM (SELECT CASE WHEN (NOT $3 OR ` + readCommitted + `) AND has_sequence_privilege('{schema}.log_position'::regclass, 'SELECT, USAGE')
                    THEN {schema}.tag_stamp($1, $2) END AS stamp OFFSET 0) s`

// Holders returns the short IDs of up to two streams that hold a value of a unique key, in the order of their claims.
func (t *Tags) Holders(ctx context.Context, db pgsql.DB, key tagging.Key) (streams []string, _ error) {
	var ready bool
	if err := db.QueryRow(ctx, t.holders, t.Hash(key), key.Name).Scan(&ready, &streams); err != nil {
		return nil, readError(key.Name, err)
	}
	if !ready {
		return nil, notReady(key.Name)
	}
	for i, stored := range streams {
		category, id, _ := strings.Cut(stored, "-")
		streams[i] = category + "-" + tenancy.Trim(t.tenant, id)
	}
	return streams, nil
}

const holdersSQL = `
SELECT (SELECT coalesce(bool_and(y.ready), false) FROM {schema}.tagged_types y WHERE y.name = $2),
       ARRAY(SELECT h.stream_id FROM {schema}.key_holders($1) h ORDER BY h.claimed_at LIMIT 2)`

func readError(name string, err error) error {
	return fmt.Errorf("postgres: read the events of %q: %w", name, pgsql.MarkOwn(err))
}

func notReady(name string) error {
	return fmt.Errorf("%w: some events may lack %q: run `daybook tags` for the next step", eventstore.ErrTagsNotReady, name)
}
