package eventlog

import (
	"context"
	"fmt"
	"math"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/store/pagesize"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// Unbounded is the upper bound of a range that extends to the end of the log.
const Unbounded = math.MaxInt64

// Reader reads committed events through the caller's pool, connection or transaction. It ignores the safe head: a
// caller that must not skip an open append ends its range there.
type Reader struct {
	DB     pgsql.DB
	Schema string
	// Mode, if set, replaces the pool's query mode. A statement that is planned with its arguments locks only the table
	// partitions in its range, whereas a cached plan locks them all.
	Mode pgx.QueryExecMode
}

// Query selects the first events in (After, Through].
type Query struct {
	After, Through int64
	// MaxSpan, if set, is the number of positions that one statement searches. It keeps the statement short when few
	// events match.
	MaxSpan int64
	// Types, unless empty, selects the events that have or replace one of these types.
	Types []string
	// Where is a further condition on the event e. Args are its parameters, from $1.
	Where string
	Args  []any
	// Limit is the largest number of events to return.
	Limit int
	// Backward selects the last events instead, newest first. It cannot be combined with MaxSpan or [Reader.Scan].
	Backward bool
	// Unchecked leaves the check for missing history to the caller.
	Unchecked bool
}

// end returns the last position that the query's statement searches.
func (q Query) end() int64 {
	if q.MaxSpan > 0 && q.Through-q.After > q.MaxSpan {
		return q.After + q.MaxSpan
	}
	return q.Through
}

func (q Query) sql(columns string) (sql string, args []any) {
	args = slices.Clone(q.Args)
	bind := func(value any, sqlType string) string {
		args = append(args, value)
		return fmt.Sprintf("$%d::%s", len(args), sqlType)
	}
	sql = `SELECT ` + columns + ` FROM {schema}.events e WHERE e.position > ` + bind(q.After, "bigint") + ` AND e.position <= ` + bind(q.end(), "bigint")
	if len(q.Types) > 0 {
		sql += ` AND ` + upcast.SelectsSQL(bind(q.Types, "text[]"))
	}
	if q.Where != "" {
		sql += ` AND (` + q.Where + `)`
	}
	sql += ` ORDER BY e.position`
	if q.Backward {
		sql += ` DESC`
	}
	sql += ` LIMIT ` + bind(q.Limit, "bigint")
	return sql, args
}

// Scan returns the first page of q. The page ends at q.Limit or [pagesize.Bytes], and the next one starts after its
// Through. It fails with an [*eventstore.HistoryError] if a table partition in (q.After, q.Through] is missing.
func (r Reader) Scan(ctx context.Context, q Query) (protocol.Page, error) {
	sql, args := q.sql("e.*")
	events, err := r.Page(ctx, "position", sql, args...)
	if err != nil {
		return protocol.Page{}, err
	}
	page := protocol.Page{Events: events, Through: eventstore.PositionAt(q.end())}
	if pagesize.Full(events, max(q.Limit, 1)) {
		page.Through = events[len(events)-1].Position
	}
	return page, r.check(ctx, q)
}

// Positions is [Reader.Scan] for the positions alone. It reads no payloads.
func (r Reader) Positions(ctx context.Context, q Query) ([]int64, error) {
	positions, err := pgx.CollectRows(r.Rows(ctx, "e.position", q), pgx.RowTo[int64])
	if err != nil {
		return nil, err
	}
	return positions, r.check(ctx, q)
}

func (r Reader) check(ctx context.Context, q Query) error {
	if q.Unchecked {
		return nil
	}
	return RequireHistory(ctx, r.DB, r.Schema, q.After, q.Through)
}

// Rows streams some columns of q's events. The rows report any error. The caller checks for missing history.
func (r Reader) Rows(ctx context.Context, columns string, q Query) pgx.Rows {
	sql, args := q.sql(columns)
	return r.query(ctx, sql, args...)
}

// Step returns the position of the nth event in (after, through], and n. If the range has fewer events, it returns the
// last position and their number. It reads only the index.
func (r Reader) Step(ctx context.Context, after, through int64, n int) (last int64, count int, err error) {
	sql := `SELECT coalesce(max(e.position), $1::bigint), count(*) FROM ` + NextSQL("e.position", "$1::bigint", "$2::bigint", "$3") + ` e`
	err = r.queryRow(ctx, sql, after, through, n).Scan(&last, &count)
	return last, count, err
}

// At returns the events at the given positions in log order, up to [pagesize.Bytes]. It omits those that do not exist.
func (r Reader) At(ctx context.Context, positions []int64) ([]eventstore.RecordedEvent, error) {
	return r.Page(ctx, "position", AtEachSQL("e.*", "$1::bigint[]"), positions)
}

// OfStream returns a stream's events with the versions in (after, through], up to [pagesize.Bytes]. It fails with an
// [*eventstore.HistoryError] if a version is missing, so through must not exceed the stream's version.
func (r Reader) OfStream(ctx context.Context, stream string, after, through int64) ([]eventstore.RecordedEvent, error) {
	sql := `SELECT * FROM {schema}.events WHERE stream_id = $1 AND version > $2 AND version <= $3 ORDER BY version`
	events, err := r.Page(ctx, "version", sql, stream, after, through)
	if err != nil {
		return nil, err
	}
	for i, e := range events {
		if want := after + int64(i) + 1; int64(e.Version) != want {
			return nil, MissingVersion(want)
		}
	}
	if !pagesize.Full(events, int(through-after)) {
		return nil, MissingVersion(after + int64(len(events)) + 1)
	}
	return events, nil
}

// Page returns the first events of a query, up to [pagesize.Bytes]. sql selects whole rows of the events table, and is
// sorted by the unique column order.
func (r Reader) Page(ctx context.Context, order, sql string, args ...any) ([]eventstore.RecordedEvent, error) {
	events, _, err := Collect(r.query(ctx, pagesize.SQL(Columns, sql, order, pagesize.EventSize, pagesize.Bytes), args...), 0)
	return events, err
}

// End returns the highest committed position of an event or an outbox row, or 0.
func (r Reader) End(ctx context.Context) (end int64, err error) {
	err = r.queryRow(ctx, `SELECT coalesce(`+HeadSQL("0")+`, 0)`).Scan(&end)
	return end, err
}

// FindType returns one of types that occurs in the log, or "". It ignores the events that have a flag of except. It
// may scan the whole log, and fails if it finds none while a table partition is missing.
func (r Reader) FindType(ctx context.Context, types []string, except eventstore.Flags) (found string, err error) {
	sql := `SELECT coalesce((SELECT e.type FROM ` + OfTypesSQL("e.type, e.flags", "$1::text[]") + ` e WHERE e.flags & $2 = 0 LIMIT 1), '')`
	err = r.queryRow(ctx, sql, types, int32(except)).Scan(&found)
	if err != nil || found != "" {
		return found, err
	}
	return "", RequireHistory(ctx, r.DB, r.Schema, 0, Unbounded)
}

func (r Reader) query(ctx context.Context, sql string, args ...any) pgx.Rows {
	rows, _ := r.DB.Query(ctx, pgsql.Expand(sql, r.Schema), r.withMode(args)...) // the rows report the error
	return rows
}

func (r Reader) queryRow(ctx context.Context, sql string, args ...any) pgx.Row {
	return r.DB.QueryRow(ctx, pgsql.Expand(sql, r.Schema), r.withMode(args)...)
}

func (r Reader) withMode(args []any) []any {
	if r.Mode == 0 {
		return args
	}
	return append([]any{r.Mode}, args...)
}
