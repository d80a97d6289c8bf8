package streamread

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"math"
	"strconv"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/pg/eventrows"
	"github.com/daybook-go/daybook/internal/pg/pagesize"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
)

// pageEvents is the most events in one page.
const pageEvents = 1000

// Cursor is the state of one read of a stream. A copy of a Cursor can continue independently, if the copy is given a
// separate Page slice.
type Cursor struct {
	// Page holds the events of the latest query. The next query overwrites it.
	Page []eventstore.RecordedEvent

	layout       *Layout
	stream       string
	from, to     int64
	remaining    int
	positionHint int64 // the expected position of the first event, or 0

	queries     Queries          // zero until the table partitions are chosen
	later       []func() Queries // the queries for later table partitions, in order
	triedRecent bool
	verifyStart bool // the queries may start too late in the log, so check the first version
	large       bool // an event exceeded the limits of Queries.Capped
	found       bool // a query has returned an event
	missing     bool // the event with version from should exist, but was not found
}

// Open returns a cursor for a range of a stream. The caller must have validated both.
func (l *Layout) Open(stream eventstore.StreamID, r eventstore.Range) Cursor {
	c := Cursor{
		layout: l, stream: stream.String(),
		from: int64(max(r.From, 1)), to: cmp.Or(int64(r.To), math.MaxInt64), remaining: cmp.Or(r.Limit, math.MaxInt),
	}
	if l.HasFewPartitions() {
		c.queries = l.sql.Queries
	}
	return c
}

// Done reports whether no events follow Page.
func (c *Cursor) Done() bool { return c.remaining == 0 || c.from > c.to }

// Next fetches the next Page. The page may be empty even though more events follow; see [Cursor.Done]. Next can be
// called again after an error.
func (c *Cursor) Next(ctx context.Context, db pgsql.DB) error {
	c.clearPage()
	if c.missing {
		return c.explainMissing(ctx, db)
	}
	if c.queries.Capped == "" {
		if err := c.locate(ctx, db); err != nil || c.Done() {
			return err
		}
	}
	sql := c.queries.Capped
	if c.large {
		sql = c.queries.Summed
	}
	rows, err := db.Query(ctx, sql, c.stream, c.from, c.to, c.limit())
	if err != nil {
		return err
	}
	return c.collect(rows)
}

// Queue adds the query for the first Page to b. It does nothing if the table has too many partitions for a single
// query; [Cursor.Next] then reads the page.
func (c *Cursor) Queue(b *pgx.Batch) {
	if c.layout.HasFewPartitions() {
		b.Queue(c.queries.Capped, c.stream, c.from, c.to, c.limit()).Query(c.collect)
	}
}

// QueueFromSnapshot is like [Cursor.Queue], but the page starts at the stream's latest snapshot whose version is less
// than before. An earlier query of b must read that snapshot and call [Cursor.StartAt]. If the snapshot changes between
// the two queries, Page stays empty and Next reads the events.
func (c *Cursor) QueueFromSnapshot(b *pgx.Batch, fingerprint string, before eventstore.Version) {
	if c.layout.HasFewPartitions() {
		c.verifyStart = true
		b.Queue(c.layout.sql.FromSnapshot, c.stream, fingerprint, int64(before), c.limit()).Query(c.collect)
	}
}

// StartAt sets the version at which the read starts. Call it before the first Page is read. position is a hint for
// where that event is in the log; a wrong hint only makes the read slower.
func (c *Cursor) StartAt(version eventstore.Version, position eventstore.Position) {
	c.from, c.positionHint = int64(max(version, 1)), position.Ordinal()
}

// locate chooses the table partitions to read.
func (c *Cursor) locate(ctx context.Context, db pgsql.DB) error {
	l := c.layout
	switch {
	case l.HasFewPartitions():
		c.queries = l.sql.Queries
		return nil
	case c.from > 1 && !c.triedRecent && (c.positionHint == 0 || l.indexOf(c.positionHint) >= len(l.starts)-recentPartitions):
		// A read that continues a cached state or snapshot usually starts at a recent event.
		c.queries, c.triedRecent, c.verifyStart = l.recent(), true, true
		return nil
	}
	var version, floor int64
	if err := db.QueryRow(ctx, l.sql.Head, c.stream).Scan(&version, &floor); err != nil && !errors.Is(err, pgx.ErrNoRows) {
		return err
	}
	// Stop at the current version. A later event could be committed to a table partition that the cursor has already
	// read, which would look like a gap.
	c.to = min(c.to, version)
	i := l.indexOf(max(floor+1, c.positionHint))
	c.queries, c.later, c.verifyStart = l.single[i](), l.block[(i+1)/blockPartitions:], i > l.indexOf(floor+1)
	return nil
}

// explainMissing returns the error for a missing version. If row-level security hides all events of the stream, it ends
// the read without an error.
func (c *Cursor) explainMissing(ctx context.Context, db pgsql.DB) error {
	var filtered bool
	if err := db.QueryRow(ctx, c.layout.sql.Missing, c.stream).Scan(&filtered); err != nil && !errors.Is(err, pgx.ErrNoRows) {
		return eventrows.ExplainMissing(err)
	}
	if filtered && !c.found {
		c.remaining = 0
		return nil
	}
	return eventrows.MissingVersion(c.from)
}

// headVersion returns the stream's current version from the extra row that [withHead] adds to a page.
func headVersion(rows pgx.Rows) (int64, error) {
	raw := rows.RawValues()[1]
	if rows.FieldDescriptions()[1].Format == pgx.BinaryFormatCode {
		return int64(binary.BigEndian.Uint64(raw)), nil
	}
	return strconv.ParseInt(string(raw), 10, 64)
}

// collect reads a result into Page and advances the cursor.
func (c *Cursor) collect(rows pgx.Rows) (err error) {
	defer rows.Close()
	var d eventrows.Decoder
	var first eventstore.Version
	var head int64
	capped, gap := false, false
	for !capped && !gap && rows.Next() {
		raw := rows.RawValues()
		if raw[0] == nil {
			if head, err = headVersion(rows); err != nil {
				return err
			}
			continue
		}
		capped = raw[len(raw)-2] == nil || raw[len(raw)-1] == nil // headers or payload were too large
		e, err := d.Event(rows)
		if err != nil {
			return err
		}
		c.found, gap = true, int64(e.Version) != c.from+int64(len(c.Page))
		if first = cmp.Or(first, e.Version); !capped && !gap {
			c.Page = append(c.Page, e)
		}
	}
	if rows.Close(); rows.Err() != nil {
		return rows.Err()
	}
	absent := first == 0 && c.from == 1 && c.positionHint == 0
	if c.verifyStart && int64(first) != c.from && !absent {
		c.clearPage()
		c.queries, c.later, c.positionHint, c.verifyStart = Queries{}, nil, 0, false
		return nil
	}
	more := capped || len(c.Page) == c.limit() || d.Bytes >= pagesize.Bytes
	c.large, c.verifyStart = c.large || capped, false
	if n := len(c.Page); n > 0 {
		c.from, c.remaining = int64(c.Page[n-1].Version)+1, c.remaining-n
	}
	switch {
	case gap:
		c.missing = true
	case more || c.Done():
	case len(c.later) > 0:
		c.queries, c.later = c.later[0](), c.later[1:]
	case c.from <= head:
		c.missing = true
	default:
		c.remaining = 0
	}
	return nil
}

func (c *Cursor) limit() int { return min(c.remaining, pageEvents) }

func (c *Cursor) clearPage() {
	clear(c.Page)
	c.Page = c.Page[:0]
}
