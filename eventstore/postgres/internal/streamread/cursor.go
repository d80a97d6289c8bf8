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

// Cursor is the state of one read. A copy continues independently once it has a Page of its own.
type Cursor struct {
	// Page holds the events of the latest query. The next query overwrites it.
	Page []eventstore.RecordedEvent

	layout   *Layout
	stream   string
	from, to int64
	left     int
	hint     int64 // the expected position of the first event, or 0

	queries     Queries          // zero until the table partitions are chosen
	later       []func() Queries // used in turn when queries returns no more events
	triedRecent bool
	verify      bool // the first event may precede the bounds of queries
	large       bool // an event exceeded the limits of Queries.Capped
	found       bool // a query has returned an event
	missing     bool // the version in from should exist but does not
}

// Open starts a read of a valid stream and range.
func (l *Layout) Open(stream eventstore.StreamID, r eventstore.Range) Cursor {
	c := Cursor{
		layout: l, stream: stream.String(),
		from: int64(max(r.From, 1)), to: cmp.Or(int64(r.To), math.MaxInt64), left: cmp.Or(r.Limit, math.MaxInt),
	}
	if l.Few() {
		c.queries = l.sql.Queries
	}
	return c
}

// Done reports whether no events follow Page.
func (c *Cursor) Done() bool { return c.left == 0 || c.from > c.to }

// Next fetches the next Page, which may be empty although more follows. It can be repeated after an error.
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

// Queue adds the query for the first Page to b, if the layout has [Layout.Few] partitions.
func (c *Cursor) Queue(b *pgx.Batch) {
	if c.layout.Few() {
		b.Queue(c.queries.Capped, c.stream, c.from, c.to, c.limit()).Query(c.collect)
	}
}

// QueueFromSnapshot is [Cursor.Queue] from the latest snapshot below a version. An earlier query of b must read that
// snapshot and call [Cursor.StartAt]. If the snapshot changes between the two, Page stays empty and Next reads it.
func (c *Cursor) QueueFromSnapshot(b *pgx.Batch, fingerprint string, before eventstore.Version) {
	if c.layout.Few() {
		c.verify = true
		b.Queue(c.layout.sql.FromSnapshot, c.stream, fingerprint, int64(before), c.limit()).Query(c.collect)
	}
}

// StartAt sets the first version and its expected position, before the first Page is read. A wrong position only costs time.
func (c *Cursor) StartAt(version eventstore.Version, position eventstore.Position) {
	c.from, c.hint = int64(max(version, 1)), position.Ordinal()
}

// locate chooses the table partitions to read.
func (c *Cursor) locate(ctx context.Context, db pgsql.DB) error {
	l := c.layout
	switch {
	case l.Few():
		c.queries = l.sql.Queries
		return nil
	case c.from > 1 && !c.triedRecent && (c.hint == 0 || l.indexOf(c.hint) >= len(l.starts)-recentPartitions):
		// A read that continues a cached state or snapshot usually starts at a recent event.
		c.queries, c.triedRecent, c.verify = l.recent(), true, true
		return nil
	}
	var version, floor int64
	if err := db.QueryRow(ctx, l.sql.Head, c.stream).Scan(&version, &floor); err != nil && !errors.Is(err, pgx.ErrNoRows) {
		return err
	}
	// Later versions must be left out: one could commit to a table partition that has already been read.
	c.to = min(c.to, version)
	i := l.indexOf(max(floor+1, c.hint))
	c.queries, c.later, c.verify = l.single[i](), l.block[(i+1)/blockPartitions:], i > l.indexOf(floor+1)
	return nil
}

// explainMissing returns the error for a missing version. A stream that row-level security hides entirely just ends.
func (c *Cursor) explainMissing(ctx context.Context, db pgsql.DB) error {
	var filtered bool
	if err := db.QueryRow(ctx, c.layout.sql.Missing, c.stream).Scan(&filtered); err != nil && !errors.Is(err, pgx.ErrNoRows) {
		return eventrows.ExplainMissing(err)
	}
	if filtered && !c.found {
		c.left = 0
		return nil
	}
	return eventrows.MissingVersion(c.from)
}

// headVersion reads the row that [withHead] adds.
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
		capped = raw[len(raw)-2] == nil || raw[len(raw)-1] == nil // headers, payload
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
	absent := first == 0 && c.from == 1 && c.hint == 0
	if c.verify && int64(first) != c.from && !absent {
		c.clearPage()
		c.queries, c.later, c.hint, c.verify = Queries{}, nil, 0, false
		return nil
	}
	more := capped || len(c.Page) == c.limit() || d.Bytes >= pagesize.Bytes
	c.large, c.verify = c.large || capped, false
	if n := len(c.Page); n > 0 {
		c.from, c.left = int64(c.Page[n-1].Version)+1, c.left-n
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
		c.left = 0
	}
	return nil
}

func (c *Cursor) limit() int { return min(c.left, pageEvents) }

func (c *Cursor) clearPage() {
	clear(c.Page)
	c.Page = c.Page[:0]
}
