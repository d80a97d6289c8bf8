package postgres

import (
	"context"
	"fmt"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/pg/eventrows"
	"github.com/daybook-go/daybook/internal/pg/pagesize"
)

// Outbox is what the store has to publish, as relays and consumers read it. Make one for each consumer: it remembers how
// long the consumer has been idle. All methods are safe for concurrent use.
type Outbox struct {
	log  *Log
	open *openRows
}

// Outbox returns a reader of the outbox.
func (s *Store) Outbox() *Outbox { return &Outbox{log: s.Log(), open: new(openRows)} }

// ReadPage returns the next messages that q selects, in one round trip, in order of their own position: messages of
// concurrent appends interleave. It looks at no more than Limit + 1 rows of the outbox beyond those open at After, and at
// a window of positions, so a page may be empty although more follows: go on from its Through until that does not move.
// A position beyond the end of the log is an [*eventstore.HistoryError].
func (o *Outbox) ReadPage(ctx context.Context, q eventstore.OutboxQuery) (eventstore.OutboxPage, error) {
	if err := q.Validate(); err != nil {
		return eventstore.OutboxPage{}, err
	}
	s, r := o.log.store, outboxReading{query: q, after: q.After.Ordinal(), upTo: q.UpTo.Ordinal()}
	r.end = r.after + window
	if r.upTo > 0 {
		r.end = max(min(r.end, r.upTo), r.after)
	}
	if r.after == s.head.safe.Load() && s.tail.EndsAt(ctx, r.after) {
		return eventstore.OutboxPage{Through: q.After}, nil
	}
	// What is known to be decided needs no new reading of the head.
	safe := s.head.safe.Load()
	decided := r.after < safe && (r.upTo == 0 || r.end <= safe)
	if decided {
		r.end = min(r.end, safe)
	}
	selection := outboxSelection{q.Topic, q.PartitionKey, q.Partition, q.LastPartition, s.head.timelineStart.Load()}
	r.openFrom = o.open.from(selection, r.after)
	page, err := r.run(ctx, s, !decided)
	if err == nil && r.scanned.through >= r.after {
		o.open.remember(selection, r.scanned)
	}
	return page, err
}

// outboxReading is one page on its way.
type outboxReading struct {
	query            eventstore.OutboxQuery
	after, upTo, end int64
	openFrom         int64 // no row that begins below it is open at after
	scanned          openBound
	page             eventstore.OutboxPage
	through, cleaned int64
	bytes            int // of the payloads and headers in page
}

func (r *outboxReading) run(ctx context.Context, s *Store, withHead bool) (eventstore.OutboxPage, error) {
	p := newPipeline()
	if s.cfg.TransactionPooler {
		p.add(s.sql.guard, nil)
	}
	known := s.head.highest.Load()
	var got headReading
	p.add(s.sql.outboxSettings, nil, fmt.Sprint(r.end))
	if !s.ranges.many() && !s.cfg.TransactionPooler {
		p.add(outboxPlansSQL, nil)
	}
	if withHead {
		s.queueHead(p, known, &got)
	}
	r.queue(p, s)
	if err := s.run(ctx, p); err != nil {
		return eventstore.OutboxPage{}, fmt.Errorf("postgres: read the outbox: %w", markOutage(err))
	}
	if withHead {
		if _, ok := s.take(got, known); !ok {
			return eventstore.OutboxPage{}, s.lost(known)
		}
		if end := s.head.highest.Load(); r.after > s.reachable() {
			return eventstore.OutboxPage{}, beyondEnd(r.after, end)
		}
	}
	n := len(r.page.Messages)
	if r.scanned.through = r.through; n >= r.query.Limit {
		r.scanned.through = r.page.Messages[n-1].Position.Ordinal()
	}
	if n >= r.query.Limit || r.bytes >= byteLimit(r.query.PageBytes) {
		r.through = r.page.Messages[n-1].Position.Ordinal()
	}
	r.page.Through, r.page.Cleaned = eventstore.PositionAt(max(r.through, r.after)), eventstore.PositionAt(r.cleaned)
	return r.page, nil
}

// queue adds the reading of the messages and, as a later statement, of how far they were cleaned.
func (r *outboxReading) queue(p *pipeline, s *Store) {
	args := []any{r.after, r.end, r.query.Limit, byteLimit(r.query.PageBytes), max(r.openFrom, r.after>>12<<12)}
	sql := s.sql.outbox
	switch topic, one := r.query.Topic, r.query.Partition != eventstore.AllPartitions; {
	case r.query.PartitionKey != "":
		sql, args = s.sql.outboxKey, append(args, r.query.Partition, topic, r.query.PartitionKey)
	case one && r.query.LastPartition > r.query.Partition:
		sql, args = s.sql.outboxRange, append(args, r.query.Partition, r.query.LastPartition, topic)
	case one && topic != "":
		sql, args = s.sql.outboxPartitionTopic, append(args, r.query.Partition, topic)
	case one:
		sql, args = s.sql.outboxPartition, append(args, r.query.Partition)
	case topic != "":
		sql, args = s.sql.outboxTopic, append(args, topic)
	}
	p.addRead(s.sql.requireMessages, r.after, r.end, sql, r.collect, args...)
	cleaned := func(rows pgx.Rows) (err error) {
		r.cleaned, err = pgx.CollectOneRow(rows, pgx.RowTo[int64])
		return err
	}
	if r.query.Topic != "" {
		p.add(s.sql.outboxCleanedTopic, cleaned, r.query.Topic)
	} else {
		p.add(s.sql.outboxCleaned, cleaned)
	}
}

// collect reads the answer: at least one row, which may hold no message. It may be called again when the pipeline runs
// again.
func (r *outboxReading) collect(rows pgx.Rows) error {
	r.page.Messages = nil
	var d eventrows.Decoder
	var topic pgtype.DriverBytes
	for rows.Next() {
		if raw := rows.RawValues(); raw[3] == nil {
			dest := make([]any, len(raw))
			dest[0], dest[1] = &r.through, &r.scanned.from
			if err := rows.Scan(dest...); err != nil {
				return err
			}
			continue
		}
		e, err := d.Event(rows, &r.through, &r.scanned.from, &topic)
		if err != nil {
			return err
		}
		if e.Version == 0 {
			e.Stream = eventstore.StreamID{}
		}
		r.page.Messages = append(r.page.Messages, eventstore.OutboxMessage{RecordedEvent: e, Topic: d.Intern(topic)})
	}
	r.bytes = d.Bytes
	return rows.Err()
}

// Wait returns nil when there may be something after a position; see [Log.Wait]. A transaction of others that wrote to
// the outbox by itself is noticed within a second at the latest.
func (o *Outbox) Wait(ctx context.Context, after eventstore.Position) error {
	return o.log.Wait(ctx, after)
}

// SafeHead is [Store.SafeHead]: nothing can appear at or below it any more, neither events nor messages.
func (o *Outbox) SafeHead(ctx context.Context) (eventstore.Position, error) {
	return o.log.store.SafeHead(ctx)
}

// Highest is the greatest position that this process knows to be committed; it asks nobody. [Outbox.SafeHead] brings it up
// to date.
func (o *Outbox) Highest() eventstore.Position {
	return eventstore.PositionAt(o.log.store.head.highest.Load())
}

// Epoch identifies the history of the store, as it was when the store was opened; see [Outbox.Epochs].
func (o *Outbox) Epoch() uuid.UUID { return o.log.store.epoch }

// Partitions is [Store.Partitions].
func (o *Outbox) Partitions() int { return o.log.store.partitions }

// Schema is the PostgreSQL schema of the store.
func (o *Outbox) Schema() string { return o.log.store.cfg.Schema }

// Epochs asks the database for the epoch of the store as it is now, and for those that it had before, oldest first.
func (o *Outbox) Epochs(ctx context.Context) (current uuid.UUID, earlier []uuid.UUID, err error) {
	rows, _ := o.log.store.pool.Query(ctx, o.log.store.sql.epochs) // CollectRows returns the error
	list, err := pgx.CollectRows(rows, pgx.RowTo[uuid.UUID])
	if err != nil {
		return uuid.UUID{}, nil, fmt.Errorf("postgres: read epochs: %w", markOutage(err))
	}
	return list[len(list)-1], list[:len(list)-1], nil
}

const (
	outboxColumns = `o.first_position, o.last_position, o.from_version, o.to_version, o.id, o.partition, o.schema_version, o.flags, o.topic, o.key,
         o.stream_id, o.type, o.content_type, o.tenant, o.correlation_id, o.causation_id, o.actor, o.headers, o.data, o.recorded_at`

	// Rows that are open at $1 begin at $5 or later (see openRows); of the rows that begin beyond it, in order, those up
	// to row $3 + 1 and its equals are looked at. Where there are that many, nothing at or below the first position of the
	// last belongs to a row that was not looked at. Both bounds are parameters, so that a plan made with them leaves other
	// ranges alone; the safe head is a setting made by the statement before.
	//
	// A row may cover many events, so cut also ends where whole rows hold $3 messages. Later rows are not joined to events.
	outboxA = `
WITH bound AS MATERIALIZED (
  SELECT least($2::bigint, coalesce(nullif(current_setting('daybook.safe', true), ''), '0')::bigint) AS upto),
beyond AS MATERIALIZED (
  SELECT ` + outboxColumns + ` FROM {schema}.outbox o
   WHERE o.first_position > $1::bigint AND o.first_position <= $2::bigint AND o.first_position <= (SELECT b.upto FROM bound b)`
	outboxB = `
   ORDER BY o.first_position FETCH FIRST ($3::bigint + 1) ROWS WITH TIES),
cut AS MATERIALIZED (
  SELECT least(
    CASE WHEN (SELECT count(*) FROM beyond) > $3::bigint THEN (SELECT max(y.first_position) FROM beyond y) ELSE b.upto END,
    (SELECT min(f.last_position)
       FROM (SELECT y.last_position, sum(coalesce(y.to_version - y.from_version, 0) + 1) OVER (ORDER BY y.last_position) AS messages
               FROM beyond y) f WHERE f.messages >= $3::bigint)) AS upto FROM bound b),
w AS MATERIALIZED (
  SELECT y.* FROM beyond y WHERE y.first_position <= (SELECT c.upto FROM cut c)
  UNION ALL
  (SELECT ` + outboxColumns + ` FROM {schema}.outbox o
   WHERE o.first_position >= $5::bigint AND o.first_position <= $1::bigint AND o.last_position > $1::bigint`
	outboxC = `
   ORDER BY o.first_position)),
m AS MATERIALIZED (
  SELECT z.* FROM (
    SELECT w.topic, ` + eventColumns + `
      FROM cut, w CROSS JOIN LATERAL (
        SELECT v.* FROM {schema}.events v
         WHERE v.stream_id = w.stream_id AND v.version BETWEEN w.from_version AND w.to_version
           AND v.position BETWEEN w.first_position AND w.last_position AND v.position > $1::bigint AND v.position <= $2::bigint
         ORDER BY v.version LIMIT w.to_version - w.from_version + 1) e
     WHERE w.stream_id IS NOT NULL AND e.position <= cut.upto
    UNION ALL
    SELECT w.topic, w.first_position, 0, w.recorded_at, w.id, w.partition, w.schema_version, w.flags, '', w.key, w.type,
           w.content_type, w.tenant, w.correlation_id, w.causation_id, w.actor, w.headers, w.data
      FROM cut, w WHERE w.data IS NOT NULL AND w.first_position > $1::bigint AND w.first_position <= cut.upto) z
   ORDER BY z.position FETCH FIRST ($3::bigint) ROWS WITH TIES)
SELECT cut.upto, least(cut.upto + 1, (SELECT min(w.first_position) FROM w WHERE w.last_position >
         (SELECT CASE WHEN count(*) >= $3::bigint THEN max(m.position) ELSE (SELECT c.upto FROM cut c) END FROM m))),
       e.topic, ` + eventColumns + `
  FROM cut LEFT JOIN (
    SELECT e.*, sum(` + pagesize.EventSize + `) OVER (ORDER BY e.position GROUPS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING) AS bytes_before
      FROM m e) e ON coalesce(e.bytes_before, 0) < $4::bigint
 ORDER BY e.position, e.topic`

	outboxSQL               = outboxA + outboxB + outboxC
	outboxPartitionSQL      = outboxA + ` AND o.partition = $6::bigint` + outboxB + ` AND o.partition = $6::bigint` + outboxC
	outboxTopicSQL          = outboxA + ` AND o.topic = $6::text` + outboxB + ` AND o.topic = $6::text` + outboxC
	outboxPartitionTopicSQL = outboxA + ` AND o.partition = $6::bigint AND o.topic = $7::text` +
		outboxB + ` AND o.partition = $6::bigint AND o.topic = $7::text` + outboxC

	// A range of partitions is picked out of what is read in order of position: by the index on partitions the planner would
	// collect and sort a whole backlog for each page. That is why the partition is an expression.
	outboxRangeSQL = outboxA + inRange + outboxB + inRange + outboxC
	inRange        = ` AND o.partition + 0 BETWEEN $6::bigint AND $7::bigint AND ($8::text = '' OR o.topic = $8::text)`

	outboxKeySQL = outboxA + ` AND o.partition = $6::bigint AND o.topic = $7::text AND o.key = $8::text` +
		outboxB + ` AND o.partition = $6::bigint AND o.topic = $7::text AND o.key = $8::text` + outboxC

	// By the key of its one row: a scan that enable_seqscan = off makes expensive would be compiled each time (jit).
	outboxCleanedSQL = `SELECT s.outbox_cleaned FROM {schema}.store s WHERE s.singleton`

	outboxCleanedTopicSQL = `SELECT coalesce((SELECT t.cleaned FROM {schema}.outbox_topics t WHERE t.topic = $1), 0)`

	// Settings of the transaction. In a range without statistics the planner would collect and sort everything between the
	// bounds for a page of few rows, instead of reading it in order.
	outboxSettingsSQL = `
SELECT set_config('daybook.safe', $1, true), set_config('enable_bitmapscan', 'off', true), set_config('jit', 'off', true)`

	// Planning a page takes several times as long as reading a short one. A cached plan may stem from an empty table, where
	// all indexes cost the same; without sorts it uses the one that is in order of position.
	outboxPlansSQL = `SELECT set_config('plan_cache_mode', 'force_generic_plan', true), set_config('enable_sort', 'off', true)`

	epochsSQL = `
SELECT x.epoch FROM (SELECT e.epoch, e.ended_at FROM {schema}.epochs e
                     UNION ALL SELECT s.epoch, 'infinity' FROM {schema}.store s WHERE s.singleton) x ORDER BY x.ended_at`
)
