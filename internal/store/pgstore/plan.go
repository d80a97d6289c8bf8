package pgstore

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/keydetail"
	"github.com/daybook-go/daybook/internal/command/chain"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/store/appendsql"
	"github.com/daybook-go/daybook/internal/store/inlining"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/tagsql"
	"github.com/daybook-go/daybook/internal/worker/logtail"
)

// Outside these years, the driver's 64-bit count of microseconds would silently wrap around.
const minYear, maxYear = -4712, 294_000

// plan holds one append: the rows to send and the results from the database.
type plan struct {
	sql      *statements
	writes   []eventstore.Write
	ownIDs   bool // the caller supplied the event IDs
	events   int
	at       *time.Time // nil selects the database's clock
	rows     appendsql.Rows
	states   []writeState // one per write
	last     int64        // highest position written
	recorded time.Time
	once     *keyedCommand   // nil without an idempotency key
	tags     *tagsql.Append  // nil without tags and conditions
	link     *chain.Link     // nil unless later appends may build on this one
	rejected chain.Rejection // why a group did not store a linked append
	// inSavepoint is set if a rejection is followed by a rollback to a savepoint.
	inSavepoint bool
	// mark identifies the consumers' buffer before the append's own transaction, or zero.
	mark    logtail.Mark
	inline  inlining.Demand
	grouped bool // a group has committed the append
}

type writeState struct {
	stream       eventstore.StreamID
	partition    int32
	partitionKey string
	events       int
	actual       eventstore.Version // before the append
	version      eventstore.Version // after the append
	last         int64              // position of its last event
	positions    []int64            // of its events, in any order
	storedKey    string             // the partition key in the stream's row
	closed       bool
	accepted     bool
	replaced     bool               // the expected version is not the event that the write follows
	storedID     bool               // the stream already has one of the write's event IDs
	storedAfter  eventstore.Version // if storedID is set, the version after which the stored write would begin
}

func (s *Store) plan(ctx context.Context, q pgsql.DB, writes []eventstore.Write) (*plan, error) {
	prepared, ownIDs, err := eventstore.Prepare(ctx, writes)
	if err != nil {
		return nil, err
	}
	if err := s.assignTenant(ctx, prepared); err != nil {
		return nil, err
	}
	p := &plan{sql: &s.sql, writes: prepared, ownIDs: ownIDs, events: countEvents(prepared), states: make([]writeState, len(prepared))}
	if p.at = s.now(); p.at != nil && (p.at.Year() < minYear || p.at.Year() > maxYear) {
		return nil, &eventstore.InvalidError{
			Field: "Config.Clock", Value: p.at.String(), Reason: "is outside the range of timestamptz", Remedy: "return a valid time",
		}
	}
	if err := s.sealEvents(ctx, q, prepared); err != nil {
		return nil, err
	}
	if err := keydetail.CheckFence(ctx); err != nil {
		return nil, err
	}
	p.tags = s.sql.tags.Of(s.tenantOf(ctx)).Plan(prepared)
	if s.cfg.Inline != nil {
		p.inline = s.cfg.Inline.Demand(prepared)
	}
	p.rows.Reserve(p.events)
	for i, w := range prepared {
		stream, key := w.Stream.String(), w.PartitionKey
		if err := s.pool.checkNotLocked(ctx, stream); err != nil {
			return nil, err
		}
		partition := protocol.PartitionOf(cmp.Or(key, stream), s.partitions)
		if key == stream {
			key = ""
		}
		p.states[i] = writeState{stream: w.Stream, events: len(w.Events), partition: int32(partition), partitionKey: key}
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
	p.last = 0
	if p.once != nil {
		p.once.stored = nil
	}
	for i := range p.states {
		o := &p.states[i]
		o.accepted, o.closed, o.actual, o.version, o.storedID = false, false, 0, 0, false
		o.positions = nil
		o.replaced = false
	}
}

// queue adds the statements of the append to b. The streams are locked by a separate statement, before any position is
// drawn. Otherwise a writer would hold back the safe head while it waits for a lock.
func (p *plan) queue(b *pgx.Batch) {
	defer p.queueLifecycle(b)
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

// single reports whether p appends events without tags to one stream at an exact version.
func (p *plan) single() (expected eventstore.Version, ok bool) {
	if len(p.writes) != 1 || p.events == 0 || p.tags != nil {
		return 0, false
	}
	return p.writes[0].Expected.Exact()
}

// prefersGenericPlan reports whether planning the statements of queueMany would cost more than it saves. By default,
// PostgreSQL plans them on every call. Only large appends benefit from that, through hash joins.
func (p *plan) prefersGenericPlan() bool {
	_, single := p.single()
	return !single && len(p.writes) > 0 && len(p.writes) <= 16 && p.positions() <= 256
}

// queueInOwnTx is queue for a transaction whose planner settings belong to the store.
func (p *plan) queueInOwnTx(b *pgx.Batch) {
	if p.prefersGenericPlan() {
		b.Queue(genericAppendSQL)
	}
	p.queue(b)
}

const genericAppendSQL = `SELECT ` + pgsql.GenericPlansSQL

func (p *plan) queueOne(b *pgx.Batch, expected eventstore.Version) {
	o := &p.states[0]
	stream := o.stream.String()
	scan := func(row pgx.Row) error {
		var last, actual *int64
		var key *string
		var partition *int32
		var at *time.Time
		var closed *bool
		if err := row.Scan(&o.positions, &last, &partition, &key, &at, &actual, &closed); err != nil {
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
		o.storedKey = *key
		p.last = *last
		p.recorded = at.UTC()
		return nil
	}
	switch {
	case expected == 0: // only another creation of the same stream can make this one wait
		p.once.queueKey(b, p.sql)
	case p.once.needsLock():
		b.Queue(p.sql.lockKeyOne, stream, p.once.lock).Query(o.scanHead)
	default:
		b.Queue(p.sql.lockOne, stream).Query(o.scanHead)
	}
	if p.queueIDSearch(b) {
		defer b.Queue(endIDSearchSQL)
	}
	if !p.queueSmall(b, expected) {
		sql, args := p.sql.appends.One(&p.rows, p.at, p.writes[0], o.partition, o.partitionKey)
		b.Queue(sql, args...).QueryRow(scan)
	}
}

// queueAlone queues the append as a single statement if that is possible, and reports whether it did. The statement
// cannot explain a rejection, so a rejected append must be sent again with queue.
func (p *plan) queueAlone(b *pgx.Batch) bool {
	expected, single := p.single()
	return single && p.once == nil && !p.changesLifecycle() && !(p.ownIDs && mayRepeatIDs(p.writes[0])) && p.queueSmall(b, expected)
}

// queueSmall queues the statement for a few events of one stream, and reports whether it applies to p.
func (p *plan) queueSmall(b *pgx.Batch, expected eventstore.Version) bool {
	sql, args, ok := p.sql.appends.Small(&p.rows, p.at, p.writes[0])
	if !ok {
		return false
	}
	o := &p.states[0]
	b.Queue(sql, args...).Query(func(rows pgx.Rows) error {
		_, err := pgx.ForEachRow(rows, []any{&o.last, &o.partition, &o.storedKey, &p.recorded}, func() error {
			o.accepted, o.actual, o.version = true, expected, expected+eventstore.Version(p.events)
			o.positions = append(o.positions, o.last)
			p.last = o.last
			p.recorded = p.recorded.UTC()
			return nil
		})
		return err
	})
	return true
}

// scanHead reads the locked stream's row, which explains a rejection. A locking read returns the latest row version.
func (o *writeState) scanHead(rows pgx.Rows) error {
	if rows.Next() {
		return rows.Scan((*int64)(&o.actual), &o.closed)
	}
	return rows.Err()
}

func (p *plan) queueMany(b *pgx.Batch) {
	n := len(p.writes)
	streams, keys, partitions := make([]string, n), make([]string, n), make([]int32, n)
	for i, o := range p.states {
		streams[i], keys[i], partitions[i] = o.stream.String(), o.partitionKey, o.partition
	}
	b.Queue(p.sql.lockAll, streams, partitions)
	if p.queueIDSearch(b) {
		defer b.Queue(endIDSearchSQL)
	}
	sql, args := p.sql.appends.Many(&p.rows, p.at, p.writes, streams, partitions, keys)
	p.sql.tags.QueueAlone(b, tagsql.Member{Writes: p.writes, Tags: p.tags}, func() { b.Queue(sql, args...).Query(p.scanMany) })
}

func (p *plan) scanMany(rows pgx.Rows) error {
	for rows.Next() {
		var ord int
		var o writeState
		var actual int64
		var last *int64
		var key *string
		var at *time.Time
		var partition int32
		if err := rows.Scan(&ord, &actual, &o.closed, &o.replaced, &o.accepted, &partition, &key, &at, &o.positions, &last); err != nil {
			return err
		}
		out := &p.states[ord-1]
		out.actual, out.version = eventstore.Version(actual), eventstore.Version(actual)
		out.closed, out.accepted, out.partition = o.closed, o.accepted, partition
		out.replaced = o.replaced
		if o.accepted && last != nil {
			out.version += eventstore.Version(out.events)
			out.last, p.recorded = *last, at.UTC()
			p.last = max(p.last, *last)
			out.positions = o.positions
			out.storedKey = *key
		}
	}
	return rows.Err()
}

// rejection returns the reason why the database rejected the append, or nil if it was accepted.
func (p *plan) rejection() error {
	accepted := true
	for i, w := range p.writes {
		o := p.states[i]
		accepted = accepted && o.accepted
		if o.accepted {
			continue
		}
		if o.closed && o.events > 0 {
			return &eventstore.ClosedError{Stream: w.Stream}
		}
		if !w.Expected.Holds(o.actual) || o.replaced {
			return &eventstore.ConflictError{Stream: w.Stream, Expected: w.Expected, Actual: o.actual}
		}
	}
	for _, o := range p.states {
		if o.storedID {
			return &storedIDError{o.stream}
		}
	}
	if accepted {
		return nil
	}
	// The statements for one stream do not report a replaced event, but no other reason is left.
	if version, single := p.single(); single && appendsql.Followed(p.writes[0]).Valid {
		return &eventstore.ConflictError{Stream: p.writes[0].Stream, Expected: p.writes[0].Expected, Actual: version}
	}
	return cmp.Or(p.tags.Rejection(), errCreationRace)
}

// errCreationRace means that the append waited for a concurrent creation of the same stream and was rejected. The
// statement's snapshot predates that creation, so it could not report the stream's version.
var errCreationRace = fmt.Errorf("%w: the stream was created at the same moment", eventstore.ErrBusy)

func (p *plan) result(epoch uuid.UUID) eventstore.AppendResult {
	r := eventstore.AppendResult{Versions: make(map[eventstore.StreamID]eventstore.Version, len(p.states)), RecordedAt: p.recorded}
	marks := make([]eventstore.Mark, 0, len(p.states))
	for _, o := range p.states {
		r.Versions[o.stream] = o.version
		if o.events > 0 {
			marks = append(marks, eventstore.Mark{
				Partition: int(o.partition), Position: eventstore.PositionAt(o.last),
				Streams: []uint32{protocol.StreamHash(o.stream)},
			})
		}
	}
	if len(marks) > 0 {
		r.Token = eventstore.MakeToken(epoch, marks...)
	}
	return r
}

// storedEvents returns the events of an accepted append as a read would, in log order. They share no memory with p.
func (p *plan) storedEvents() []eventstore.RecordedEvent {
	events := make([]eventstore.RecordedEvent, 0, p.events)
	for _, o := range p.states {
		slices.Sort(o.positions)
		for i, position := range o.positions {
			e := p.rows.Event(len(events))
			personal.Expect(e.Data)
			events = append(events, eventstore.RecordedEvent{
				EventData: e, Stream: o.stream, Version: o.version - eventstore.Version(o.events-1-i), Position: eventstore.PositionAt(position),
				Partition: int(o.partition), PartitionKey: cmp.Or(o.storedKey, o.stream.String()), RecordedAt: p.recorded,
			})
		}
	}
	return events
}

const lockOneSQL = `SELECT version, closed FROM {schema}.streams WHERE stream_id = $1 FOR NO KEY UPDATE`

// lockAllSQL locks the streams $1 in a fixed order. It inserts a row at version 0 for each new stream, and leaves
// existing rows unchanged.
const lockAllSQL = `
INSERT INTO {schema}.streams (stream_id, version, partition)
SELECT u.s, 0, u.p FROM unnest($1::text[], $2::int[]) AS u(s, p) ORDER BY u.s COLLATE "C"
ON CONFLICT (stream_id) DO UPDATE SET version = streams.version WHERE false`
