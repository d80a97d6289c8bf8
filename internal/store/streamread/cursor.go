package streamread

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"math"
	"slices"
	"strconv"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/streamend"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pagesize"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// pageEvents is the most events in one page.
const pageEvents = 1000

// Cursor is the state of one read of a stream. A copy of a Cursor can continue independently, if the copy is given a
// separate Page slice.
type Cursor struct {
	// Page holds the events of the latest query. The next query overwrites it.
	Page []eventstore.RecordedEvent

	layout       *Layout
	id           eventstore.StreamID
	stream       string
	fold         bool // read only [eventlog.FoldColumns]
	period       bool // the start of the current period has yet to be read
	from, to     int64
	remaining    int
	positionHint int64  // the expected position of the first event, or 0
	hints        []hint // shared, so never modified
	useHints     bool

	last      streamend.Event // the latest event that a query has returned
	resumedAt int64           // the position of the first event of the latest step of [Cursor.Each], or 0

	queries     Queries          // zero until the table partitions are chosen
	later       []func() Queries // the queries for later table partitions, in order
	triedRecent bool
	verifyStart bool // the queries may start too late in the log, so check the first version
	large       bool // an event exceeded the limits of Queries.Capped
	found       bool // a query has returned an event
	missing     bool // the event with version from should exist, but was not found
}

// Open returns a cursor for a range of a stream. The caller must have validated both. If fold is set, the
// events may lack the fields that a repository does not need for a fold.
func (l *Layout) Open(stream eventstore.StreamID, r eventstore.Range, fold bool) Cursor {
	c := Cursor{
		layout: l, id: stream, stream: stream.String(), fold: fold,
		from: int64(max(r.From, 1)), to: cmp.Or(int64(r.To), math.MaxInt64), remaining: cmp.Or(r.Limit, math.MaxInt),
	}
	if l.HasFewPartitions() {
		c.queries = l.sql.Queries
	} else {
		c.hints = l.hints.get(c.stream)
		c.useHints = len(c.hints) > 0
	}
	return c
}

// Done reports whether no events follow Page.
func (c *Cursor) Done() bool { return c.remaining == 0 || c.from > c.to }

// choose returns the query for the next page.
func (c *Cursor) choose(q Queries) string {
	switch {
	case c.large:
		return q.Summed
	case c.fold:
		return q.Fold
	}
	return q.Capped
}

// Queue adds the query for the first Page to b. If the table has too many partitions for a single query, it looks only
// for a start in the recent ones. [Cursor.Each] reads any other page.
func (c *Cursor) Queue(b *pgx.Batch) {
	if c.period {
		c.queuePeriod(b, "", 0, nil)
	} else if c.layout.HasFewPartitions() || c.tryRecent() {
		b.Queue(c.choose(c.queries), c.stream, c.from, c.to, c.limit()).Query(c.collect)
	}
}

// QueueFromSnapshot is like [Cursor.Queue], but the page starts at the stream's latest snapshot whose version is less
// than before. An earlier query of b must read that snapshot and call [Cursor.StartAt]. If the snapshot changes between
// the two queries, Page stays empty and Each reads the events. After [Cursor.SkipToPeriod], it calls skipped if the
// page starts after the snapshot.
func (c *Cursor) QueueFromSnapshot(b *pgx.Batch, fingerprint string, before eventstore.Version, skipped func()) {
	if c.period {
		c.queuePeriod(b, fingerprint, before, skipped)
	} else if c.layout.HasFewPartitions() {
		c.verifyStart = true
		b.Queue(c.choose(c.layout.sql.FromSnapshot), c.stream, fingerprint, int64(before), c.limit()).Query(c.collect)
	}
}

// StartAt sets the version at which the read starts. Call it before the first Page is read. position is a hint for
// where that event is in the log; a wrong hint only makes the read slower.
func (c *Cursor) StartAt(version eventstore.Version, position eventstore.Position) {
	c.from, c.positionHint = int64(max(version, 1)), position.Ordinal()
}

// tryRecent chooses the recent table partitions once, if the read continues a cached state or snapshot. Such a read usually
// starts at a recent event.
func (c *Cursor) tryRecent() bool {
	l := c.layout
	if c.from == 1 || c.triedRecent || c.positionHint != 0 && l.indexOf(c.positionHint) < len(l.starts)-recentPartitions {
		return false
	}
	c.queries, c.triedRecent, c.verifyStart = l.recent(), true, true
	return true
}

// locate chooses the table partitions to read.
func (c *Cursor) locate(ctx context.Context, db pgsql.DB) error {
	l := c.layout
	switch {
	case l.HasFewPartitions():
		c.queries = l.sql.Queries
		return nil
	case c.tryRecent():
		return nil
	}
	var version, floor, period int64
	if err := db.QueryRow(ctx, l.sql.Head, c.stream).Scan(&version, &floor, &period); err != nil && !errors.Is(err, pgx.ErrNoRows) {
		return err
	}
	if c.period {
		c.startPeriod(period)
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
	var filtered, deleted bool
	if err := db.QueryRow(ctx, c.layout.sql.Missing, c.stream).Scan(&filtered, &deleted); err != nil && !errors.Is(err, pgx.ErrNoRows) {
		return eventlog.ExplainMissing(err)
	}
	if deleted {
		return eventstore.ErrStreamDeleted
	}
	if filtered && !c.found {
		c.remaining = 0
		return nil
	}
	return eventlog.MissingVersion(c.from)
}

// headVersion returns the stream's current version from the extra row that [withHead] adds to a page.
func headVersion(rows pgx.Rows) (int64, error) { return bigintAt(rows, 1) }

func bigintAt(rows pgx.Rows, column int) (int64, error) {
	raw := rows.RawValues()[column]
	if rows.FieldDescriptions()[column].Format == pgx.BinaryFormatCode {
		return int64(binary.BigEndian.Uint64(raw)), nil
	}
	return strconv.ParseInt(string(raw), 10, 64)
}

// page is the progress of reading one page, which may consist of several results.
type page struct {
	from  int64 // the expected first version
	limit int

	decoder     eventlog.Decoder
	first, head int64 // the first version that was returned, and the stream's current version
	capped      int64 // the position of the event whose headers or payload were too large, or 0
	gap         bool
	hints       []hint
}

func (c *Cursor) newPage() *page { return &page{from: c.from, limit: c.limit()} }

// collect reads a result into Page and advances the cursor.
func (c *Cursor) collect(rows pgx.Rows) error {
	p := c.newPage()
	_, err := c.scan(p, rows, math.MaxInt)
	if err == nil {
		c.advance(p)
	}
	return err
}

// scan appends events to Page until it has n, or else closes rows and reports that they have ended. It ignores n after
// an event with personal fields, so that the keys of a whole page are fetched together.
func (c *Cursor) scan(p *page, rows pgx.Rows, n int) (ended bool, err error) {
	for p.capped == 0 && !p.gap && err == nil {
		if len(c.Page) >= n && !p.decoder.Personal {
			return false, nil
		}
		if !rows.Next() {
			break
		}
		if rows.RawValues()[0] == nil {
			p.head, err = headVersion(rows)
		} else {
			err = c.scanEvent(p, rows)
		}
	}
	rows.Close()
	return true, cmp.Or(err, rows.Err())
}

// scanEvent appends the current row to Page if it is the next event and complete.
func (c *Cursor) scanEvent(p *page, rows pgx.Rows) (err error) {
	raw, last := rows.RawValues(), len(c.Page)
	c.Page = append(c.Page, eventstore.RecordedEvent{})
	e := &c.Page[last]
	fold := len(raw) == eventlog.FoldColumnCount
	if fold {
		e.Stream, err = c.id, p.decoder.FoldEvent(rows, e)
	} else {
		*e, err = p.decoder.Event(rows)
	}
	version, position := int64(e.Version), e.Position.Ordinal()
	c.found, p.first, p.gap = true, cmp.Or(p.first, version), version != c.from
	if raw[len(raw)-1] == nil || !fold && raw[len(raw)-2] == nil {
		p.capped = position
	}
	if err != nil || p.gap || p.capped != 0 {
		c.Page = slices.Delete(c.Page, last, last+1)
		return err
	}
	c.from, c.remaining = c.from+1, c.remaining-1
	c.last = streamend.Event{ID: e.ID, Version: version, Position: position}
	c.resumedAt = cmp.Or(c.resumedAt, position)
	if l := c.layout; !l.HasFewPartitions() && (len(p.hints) == 0 || l.indexOf(position) != l.indexOf(p.hints[len(p.hints)-1].position)) {
		p.hints = append(p.hints, hint{version, position})
	}
	return nil
}

// advance chooses the next step after a page.
func (c *Cursor) advance(p *page) {
	absent := p.first == 0 && p.from == 1 && c.positionHint == 0
	if c.verifyStart && p.first != p.from && !absent {
		c.queries, c.later, c.positionHint, c.verifyStart = Queries{}, nil, 0, false
		return
	}
	c.remember(p)
	more := p.capped != 0 || c.from-p.from == int64(p.limit) || p.decoder.Bytes >= pagesize.Bytes
	c.large, c.verifyStart = c.large || p.capped != 0, false
	switch {
	case p.gap:
		c.missing = true
	case more || c.Done():
	case len(c.later) > 0:
		c.queries, c.later = c.later[0](), c.later[1:]
	case c.from <= p.head:
		c.missing = true
	default:
		c.remaining = 0
	}
}

func (c *Cursor) limit() int { return min(c.remaining, pageEvents) }

func (c *Cursor) clearPage() {
	clear(c.Page)
	c.Page = c.Page[:0]
}
