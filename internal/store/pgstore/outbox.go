package pgstore

import (
	"context"
	"fmt"
	"sync"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/session"
)

// Outbox reads the messages to be published, for relays and consumers. Create one per consumer, because it tracks that
// consumer's poll interval. Consumers of topics that use the same [Store] share the query for the newest messages. It is
// safe for concurrent use.
type Outbox struct {
	log  *Log
	open *openRows
}

// Outbox returns a reader of the outbox.
func (s *Store) Outbox() *Outbox { return &Outbox{log: s.Log(), open: new(openRows)} }

// ReadPage returns the next messages that match q, in one round trip. They are in position order, so messages of
// concurrent appends interleave.
//
// A page scans a limited window of positions, and at most q.Limit+1 outbox rows that begin after q.After. It may
// therefore be empty although more messages follow. Continue from its Through until Through stops advancing. A position
// beyond the end of the log returns an [*eventstore.HistoryError].
//
// If the store has tenants and ctx names one, the page has only that tenant's messages.
func (o *Outbox) ReadPage(ctx context.Context, q protocol.OutboxQuery) (protocol.OutboxPage, error) {
	page, err := o.log.store.tail.ReadOutbox(ctx, q, func(relay bool) (protocol.OutboxPage, error) { return o.readPage(ctx, q, relay) })
	if err != nil {
		return page, err
	}
	page.Messages, err = confine(ctx, o.log.store, page.Messages, func(m *eventstore.OutboxMessage) *eventstore.EventData { return &m.EventData })
	return page, err
}

func (o *Outbox) readPage(ctx context.Context, q protocol.OutboxQuery, relay bool) (protocol.OutboxPage, error) {
	s, r := o.log.store, outboxRead{query: q, after: q.After.Ordinal(), upTo: q.UpTo.Ordinal()}
	r.end = r.after + window
	if r.upTo > 0 {
		r.end = max(min(r.end, r.upTo), r.after)
	}
	if q.Topic != "" && q.Partition == protocol.AllPartitions && r.upTo == 0 {
		if page, ok := s.tail.ReadTopic(ctx, q); ok {
			return page, nil
		}
	} else if r.after == s.head.safe.Load() && s.tail.EndsAt(ctx, r.after) {
		return protocol.OutboxPage{Through: q.After}, nil
	}
	// Below the known safe head, there is no need to query the head again.
	safe := s.head.safe.Load()
	belowHead := r.after < safe && (r.upTo == 0 || r.end <= safe) && !(relay && s.wantsNewHead(r.after))
	if belowHead {
		r.end = min(r.end, safe)
	}
	selection := outboxSelection{q.Topic, q.PartitionKey, q.Partition, q.LastPartition, s.head.timelineStart.Load()}
	r.openFrom = o.open.from(selection, r.after)
	page, err := r.run(ctx, s, !belowHead)
	if err == nil && r.scanned.through >= r.after {
		o.open.remember(selection, r.scanned)
	}
	return page, err
}

type outboxRead struct {
	query            protocol.OutboxQuery
	after, upTo, end int64
	openFrom         int64 // lower bound for the start of rows that extend past q.After
	scanned          openBound
	page             protocol.OutboxPage
	through, cleaned int64
	bytes            int // of the payloads and headers in page
}

func (r *outboxRead) run(ctx context.Context, s *Store, withHead bool) (protocol.OutboxPage, error) {
	p := s.newReadPipeline()
	known := s.head.highest.Load()
	var got headReading
	settings := s.sql.outboxSettings
	if s.sql.bounds.Near(min(r.lowest(), known)) && s.keepsPlans {
		settings = outboxPlansSQL
	}
	p.add(settings, nil, fmt.Sprint(r.end))
	if withHead {
		s.queueHead(p, known, &got)
	}
	r.queue(p, s)
	if err := s.run(ctx, p); err != nil {
		return protocol.OutboxPage{}, fmt.Errorf("postgres: read the outbox: %w", session.MarkOutage(err))
	}
	if withHead {
		if _, ok := s.recordHead(got, known); !ok {
			return protocol.OutboxPage{}, s.lostCommitsError(known)
		}
		if end := s.head.highest.Load(); r.after > s.maxCheckpoint() {
			return protocol.OutboxPage{}, beyondEndError(r.after, end)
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

// firstOpen returns the lowest first position of a row that extends past the query's After.
func (r *outboxRead) firstOpen() int64 { return max(r.openFrom, eventlog.BlockStart(r.after)) }

// lowest returns the lowest position of an outbox row or event that the query reads.
func (r *outboxRead) lowest() int64 { return min(r.firstOpen(), r.after+1) }

// queue adds the query for the messages and then the query for the cleaned position. That order ensures that a message
// missing from the page is at or below Cleaned.
func (r *outboxRead) queue(p *pipeline, s *Store) {
	args := []any{r.after, r.end, r.query.Limit, byteLimit(r.query.PageBytes), r.firstOpen()}
	sql := s.sql.outbox
	switch topic, one := r.query.Topic, r.query.Partition != protocol.AllPartitions; {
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
	p.add(s.sql.requireMessages, nil, r.after, r.end)
	p.add(s.bound(p, sql, r.lowest()), r.collect, args...)
	cleaned := func(rows pgx.Rows) error {
		_, err := pgx.ForEachRow(rows, []any{&r.cleaned, nil, nil}, func() error { return nil })
		return err
	}
	if r.query.Topic != "" {
		p.add(s.sql.outboxCleanedTopic, cleaned, r.after, r.end, r.query.Topic)
	} else {
		p.add(s.sql.outboxCleaned, cleaned, r.after, r.end)
	}
}

// collect reads the result, which has one row without a message if the page is empty. A retry of the pipeline calls it
// again.
func (r *outboxRead) collect(rows pgx.Rows) error {
	r.page.Messages = nil
	var d eventlog.Decoder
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

// Wait blocks until there may be new messages after a position; see [Log.Wait]. Polling finds a message that was
// inserted without a wake-up within one second.
func (o *Outbox) Wait(ctx context.Context, after eventstore.Position) error {
	return o.log.Wait(ctx, after)
}

// SafeHead returns [Store.SafeHead], which applies to messages as well as events.
func (o *Outbox) SafeHead(ctx context.Context) (eventstore.Position, error) {
	return o.log.store.SafeHead(ctx)
}

// Highest returns the highest position that this process knows to be committed. It does not query the database.
// [Outbox.SafeHead] refreshes it.
func (o *Outbox) Highest() eventstore.Position {
	return eventstore.PositionAt(o.log.store.head.highest.Load())
}

// Epoch returns the epoch that the store had when it was opened; see also [Outbox.Epochs].
func (o *Outbox) Epoch() uuid.UUID { return o.log.store.epoch }

// Partitions returns [Store.Partitions].
func (o *Outbox) Partitions() int { return o.log.store.partitions }

// Schema returns the PostgreSQL schema of the store.
func (o *Outbox) Schema() string { return o.log.store.cfg.Schema }

// Epochs queries the store's current epoch and its earlier epochs, oldest first.
func (o *Outbox) Epochs(ctx context.Context) (current uuid.UUID, earlier []uuid.UUID, err error) {
	rows, _ := o.log.store.pool.Query(ctx, o.log.store.sql.epochs) // CollectRows returns the error
	list, err := pgx.CollectRows(rows, pgx.RowTo[uuid.UUID])
	if err != nil {
		return uuid.UUID{}, nil, fmt.Errorf("postgres: read epochs: %w", session.MarkOutage(err))
	}
	return list[len(list)-1], list[:len(list)-1], nil
}

const (
	// The condition allows an index scan. With enable_seqscan off, a sequential scan looks so costly that it would
	// trigger JIT compilation on every call.
	outboxCleanedSQL = `SELECT s.outbox_cleaned FROM {schema}.store s WHERE s.singleton`

	// These are the second check of [pipeline.addRead], with the cleaned position of the outbox or of the topic $3.
	afterOutboxSQL = `SELECT (` + outboxCleanedSQL + `), c.* FROM (` + eventlog.RequireMessagesSQL + `) c`
	afterTopicSQL  = `
SELECT coalesce((SELECT t.cleaned FROM {schema}.outbox_topics t WHERE t.topic = $3), 0), c.* FROM (` + eventlog.RequireMessagesSQL + `) c`

	// Bitmap scans are disabled for the transaction. In a table partition without statistics, the planner would
	// otherwise fetch and sort everything between the bounds to return a few rows.
	outboxSettingsSQL = `
SELECT set_config('daybook.safe', $1, true), ` + pgsql.NoBitmapScanSQL + `, ` + pgsql.NoJITSQL

	// Planning a page takes several times as long as reading a short one, so force a generic plan. That plan may be
	// made on an empty table, where all indexes cost the same. Disabling sorts makes it use the index on position.
	outboxPlansSQL = outboxSettingsSQL + `, ` + pgsql.GenericPlansSQL + `, ` + pgsql.NoSortSQL

	epochsSQL = `
SELECT x.epoch FROM (SELECT e.epoch, e.ended_at FROM {schema}.epochs e
                     UNION ALL SELECT s.epoch, 'infinity' FROM {schema}.store s WHERE s.singleton) x ORDER BY x.ended_at`
)

// maxSelections bounds the memory of openRows.
const maxSelections = 1024

// openRows caches, for each query, the first position of the outbox rows that extend past its last page. A row covers
// the events of one append, so without this bound every read would search a whole block of 4,096 positions for such
// rows. A bound stays valid, because no row can appear at or below the safe head.
type openRows struct {
	mu     sync.Mutex
	bounds map[outboxSelection]openBound
}

// outboxSelection identifies the rows that a query selects on one timeline.
type outboxSelection struct {
	topic, key               string
	partition, lastPartition int
	timelineStart            int64
}

// openBound states that every row with a position above through begins at from or later.
type openBound struct{ through, from int64 }

// from returns the lowest first position of a row that reaches past after, or 0 if it is unknown.
func (o *openRows) from(s outboxSelection, after int64) int64 {
	o.mu.Lock()
	defer o.mu.Unlock()
	if b := o.bounds[s]; b.through <= after {
		return b.from
	}
	return 0
}

func (o *openRows) remember(s outboxSelection, b openBound) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.bounds == nil || len(o.bounds) >= maxSelections {
		o.bounds = map[outboxSelection]openBound{}
	}
	o.bounds[s] = b
}
