package postgres

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres/internal/appendsql"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/privacy/personal"
)

// The driver counts microseconds in 64 bits and would wrap around beyond, without an error.
const minYear, maxYear = -4712, 294_000

// plan is one append on its way: what to send, and what came back.
type plan struct {
	sql      *statements
	writes   []eventstore.Write
	ownIDs   bool
	events   int
	at       *time.Time // nil: the database's clock
	rows     appendsql.Rows
	outcomes []outcome // one per write
	first    int64     // lowest and highest position written
	last     int64
	recorded time.Time
	once     *once // the command with a key whose append it is, or nil
}

// outcome is what happened to one stream of the append.
type outcome struct {
	stream       eventstore.StreamID
	partition    int32
	partitionKey string
	events       int
	actual       eventstore.Version // before the append
	version      eventstore.Version // after it
	last         int64              // position of its last event
	closed       bool
	accepted     bool
	storedID     bool               // the stream already has one of the write's event IDs
	storedAfter  eventstore.Version // the version that the write followed, if it is stored whole
}

func (s *Store) plan(ctx context.Context, q pgsql.DB, writes []eventstore.Write) (*plan, error) {
	prepared, ownIDs, err := eventstore.PreparePersonal(ctx, writes, personal.Protected{})
	if err != nil {
		return nil, err
	}
	p := &plan{sql: &s.sql, writes: prepared, ownIDs: ownIDs, events: countEvents(prepared), outcomes: make([]outcome, len(prepared))}
	if p.at = s.now(); p.at != nil && (p.at.Year() < minYear || p.at.Year() > maxYear) {
		return nil, &eventstore.InvalidError{
			Field: "Config.Clock", Value: p.at.String(), Reason: "lies outside what timestamptz can hold", Remedy: "mend the clock",
		}
	}
	if err := s.sealEvents(ctx, q, prepared); err != nil {
		return nil, err
	}
	p.rows.Reserve(p.events)
	for i, w := range prepared {
		stream, key := w.Stream.String(), w.PartitionKey
		if err := s.pool.waitsForItself(ctx, stream); err != nil {
			return nil, err
		}
		partition := eventstore.PartitionOf(cmp.Or(key, stream), s.partitions)
		if key == stream {
			key = ""
		}
		p.outcomes[i] = outcome{stream: w.Stream, events: len(w.Events), partition: int32(partition), partitionKey: key}
		if err := p.rows.Add(w, s.cfg.Routes); err != nil {
			return nil, err
		}
	}
	if err := s.seal(ctx, q, p.rows.MappedEnvelopes()...); err != nil {
		return nil, err
	}
	return p, p.rows.CheckSize()
}

// positions returns how many positions of the log the append takes.
func (p *plan) positions() int { return p.events + p.rows.Mapped() }

func (p *plan) reset() {
	p.first, p.last = 0, 0
	if p.once != nil {
		p.once.stored = nil
	}
	for i := range p.outcomes {
		o := &p.outcomes[i]
		o.accepted, o.closed, o.actual, o.version, o.storedID = false, false, 0, 0, false
	}
}

// queue adds the statements of the append to a pipeline. Heads are locked by a statement of its own before the one that
// draws positions: a writer that waits while it is registered holds the head of the whole log back.
func (p *plan) queue(b *pgx.Batch) {
	if p.once != nil {
		defer p.queueOutcome(b)
	}
	if expected, ok := p.single(); ok {
		p.queueOne(b, expected)
		return
	}
	p.once.queueKey(b, p.sql)
	if len(p.writes) > 0 {
		p.queueMany(b)
	}
}

// single reports whether p appends events to one stream at an exact version.
func (p *plan) single() (expected eventstore.Version, ok bool) {
	if len(p.writes) != 1 || p.events == 0 {
		return 0, false
	}
	return p.writes[0].Expected.Exact()
}

// prefersGenericPlan reports whether planning the statements of queueMany would cost more than it saves. PostgreSQL
// would plan them on every call. Large appends need that, for their hash joins.
func (p *plan) prefersGenericPlan() bool {
	_, single := p.single()
	return !single && len(p.writes) > 0 && len(p.writes) <= 16 && p.positions() <= 256
}

const genericAppendSQL = `SELECT set_config('plan_cache_mode', 'force_generic_plan', true)`

func (p *plan) queueOne(b *pgx.Batch, expected eventstore.Version) {
	o := &p.outcomes[0]
	stream := o.stream.String()
	scan := func(row pgx.Row) error {
		var first, last, actual *int64
		var partition *int32
		var at *time.Time
		var closed *bool
		if err := row.Scan(&first, &last, &partition, &at, &actual, &closed); err != nil {
			return err
		}
		if last == nil {
			if actual != nil {
				o.actual, o.closed = eventstore.Version(*actual), *closed
			}
			return nil
		}
		o.accepted, o.actual, o.version = true, expected, expected+eventstore.Version(p.events)
		o.partition, o.last = *partition, *last
		p.first, p.last, p.recorded = *first, *last, at.UTC()
		return nil
	}
	switch {
	case expected == 0: // only another creation of the same stream can make this one wait
		p.once.queueKey(b, p.sql)
	case p.once.locks():
		b.Queue(p.sql.lockKeyOne, stream, p.once.lock).Query(o.scanHead)
	default:
		b.Queue(p.sql.lockOne, stream).Query(o.scanHead)
	}
	if p.queueIDSearch(b) {
		defer b.Queue(endIDSearchSQL)
	}
	if sql, args, ok := p.sql.appends.Small(&p.rows, p.at, expected); ok {
		b.Queue(sql, args...).Query(func(rows pgx.Rows) error {
			_, err := pgx.ForEachRow(rows, []any{&o.last, &o.partition, &p.recorded}, func() error {
				o.accepted, o.actual, o.version = true, expected, expected+eventstore.Version(p.events)
				p.first, p.last, p.recorded = cmp.Or(p.first, o.last), o.last, p.recorded.UTC()
				return nil
			})
			return err
		})
		return
	}
	sql, args := p.sql.appends.One(&p.rows, p.at, expected, o.partition, o.partitionKey)
	b.Queue(sql, args...).QueryRow(scan)
}

// scanHead reads the head that was locked, which explains a refusal. A locking read returns the latest row version.
func (o *outcome) scanHead(rows pgx.Rows) error {
	if rows.Next() {
		return rows.Scan((*int64)(&o.actual), &o.closed)
	}
	return rows.Err()
}

func (p *plan) queueMany(b *pgx.Batch) {
	n := len(p.writes)
	streams, keys, partitions := make([]string, n), make([]string, n), make([]int32, n)
	for i, o := range p.outcomes {
		streams[i], keys[i], partitions[i] = o.stream.String(), o.partitionKey, o.partition
	}
	b.Queue(p.sql.lockAll, streams, partitions)
	if p.queueIDSearch(b) {
		defer b.Queue(endIDSearchSQL)
	}
	sql, args := p.sql.appends.Many(&p.rows, p.at, p.writes, streams, partitions, keys)
	b.Queue(sql, args...).Query(p.scanMany)
}

func (p *plan) scanMany(rows pgx.Rows) error {
	for rows.Next() {
		var ord int
		var o outcome
		var actual int64
		var first, last *int64
		var at *time.Time
		var partition int32
		if err := rows.Scan(&ord, &actual, &o.closed, &o.accepted, &partition, &at, &first, &last); err != nil {
			return err
		}
		out := &p.outcomes[ord-1]
		out.actual, out.version = eventstore.Version(actual), eventstore.Version(actual)
		out.closed, out.accepted, out.partition = o.closed, o.accepted, partition
		if o.accepted && last != nil {
			out.version += eventstore.Version(out.events)
			out.last, p.recorded = *last, at.UTC()
			p.last = max(p.last, *last)
			if p.first == 0 || *first < p.first {
				p.first = *first
			}
		}
	}
	return rows.Err()
}

// verdict says why the database refused the append, or nil.
func (p *plan) verdict() error {
	accepted := true
	for i, w := range p.writes {
		o := p.outcomes[i]
		accepted = accepted && o.accepted
		if o.accepted {
			continue
		}
		if o.closed && o.events > 0 {
			return &eventstore.ClosedError{Stream: w.Stream}
		}
		if !w.Expected.Holds(o.actual) {
			return &eventstore.ConflictError{Stream: w.Stream, Expected: w.Expected, Actual: o.actual}
		}
	}
	for _, o := range p.outcomes {
		if o.storedID {
			return &storedIDError{o.stream}
		}
	}
	if !accepted {
		return errUnexplained
	}
	return nil
}

// errUnexplained: the statement refused the append, but its snapshot is from before the wait for another creation of the
// same stream and shows nothing that speaks against it.
var errUnexplained = fmt.Errorf("%w: the stream was created at the same moment", eventstore.ErrBusy)

func (p *plan) result(epoch uuid.UUID) eventstore.AppendResult {
	r := eventstore.AppendResult{Versions: make(map[eventstore.StreamID]eventstore.Version, len(p.outcomes)), RecordedAt: p.recorded}
	marks := make([]eventstore.Mark, 0, len(p.outcomes))
	for _, o := range p.outcomes {
		r.Versions[o.stream] = o.version
		if o.events > 0 {
			marks = append(marks, eventstore.Mark{
				Partition: int(o.partition), Position: eventstore.PositionAt(o.last),
				Streams: []uint32{eventstore.StreamHash(o.stream)},
			})
		}
	}
	if len(marks) > 0 {
		r.Token = eventstore.MakeToken(epoch, marks...)
	}
	return r
}

// lockOneSQL locks the head of a stream that exists.
const lockOneSQL = `SELECT version, closed FROM {schema}.streams WHERE stream_id = $1 FOR NO KEY UPDATE`

// lockAllSQL locks the heads of streams $1, existing or not, in one order, and writes nothing to those that exist.
const lockAllSQL = `
INSERT INTO {schema}.streams (stream_id, version, partition)
SELECT u.s, 0, u.p FROM unnest($1::text[], $2::int[]) AS u(s, p) ORDER BY u.s COLLATE "C"
ON CONFLICT (stream_id) DO UPDATE SET version = streams.version WHERE false`
