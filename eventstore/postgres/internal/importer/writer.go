package importer

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/privacy/keyring"
	"github.com/daybook-go/daybook/internal/privacy/personal"
)

// Writer writes chunks to one store.
type Writer struct {
	SQL        *Statements
	Schema     string
	Partitions int
	Routes     []eventstore.Route
	Now        *time.Time // the time of outbox rows; nil selects the database's clock
	Keyring    *keyring.Finder
}

// Batch is a chunk that is encrypted and routed.
type Batch struct {
	events   []eventstore.RecordedEvent
	selected []run // selected and mapped point into events
	mapped   []*message
}

// Positions returns the most positions that the batch can take.
func (b Batch) Positions() int { return len(b.events) + len(b.mapped) }

// Prepare encrypts and routes chunk, and takes ownership of it. Call it before the transaction, because keys and routes
// can be slow.
func (w Writer) Prepare(ctx context.Context, db pgsql.DB, chunk []eventstore.RecordedEvent) (Batch, error) {
	var payloads []personal.Payload
	for i := range chunk {
		if e := &chunk[i]; personal.IsEnvelope(e.Data) {
			payloads = append(payloads, personal.Payload{Data: &e.Data, Owner: e.ID, Derived: true})
		}
	}
	if err := w.seal(ctx, db, payloads); err != nil {
		return Batch{}, err
	}
	selected, mapped, err := w.route(ctx, db, chunk)
	return Batch{chunk, selected, mapped}, err
}

// Write stores the new events of batch and returns them as stored. It can be retried after a rollback.
// Like an append, it locks the streams, then registers as a writer, and only then draws positions.
func (w Writer) Write(ctx context.Context, tx pgx.Tx, batch Batch) ([]eventstore.RecordedEvent, error) {
	list, byID, err := w.group(batch.events)
	if err != nil {
		return nil, err
	}
	if err := w.lock(ctx, tx, list); err != nil {
		return nil, err
	}
	if err := w.verify(ctx, tx, list); err != nil {
		return nil, err
	}
	count := 0
	for _, s := range list {
		count += int(max(s.last()-s.version, 0))
	}
	if count == 0 {
		return nil, nil
	}
	stored := func(e *eventstore.RecordedEvent) bool { return e.Version <= byID[e.Stream].version }
	selected := slices.DeleteFunc(slices.Clone(batch.selected), func(r run) bool { return stored(r.first) })
	mapped := slices.DeleteFunc(slices.Clone(batch.mapped), func(m *message) bool { return stored(m.source) })
	var positions []int64
	var now time.Time
	b := &pgx.Batch{}
	b.Queue(w.SQL.register)
	b.Queue(w.SQL.draw, count+len(mapped), w.Now).QueryRow(func(row pgx.Row) error { return row.Scan(&positions, &now) })
	if err := tx.SendBatch(ctx, b).Close(); err != nil {
		return nil, err
	}
	events := assignPositions(batch.events, byID, positions)
	if err := w.copyEvents(ctx, tx, events, byID); err != nil {
		return nil, err
	}
	if err := w.copyRuns(ctx, tx, selected, now); err != nil {
		return nil, err
	}
	if err := w.copyMessages(ctx, tx, mapped, positions[len(events):], now); err != nil {
		return nil, err
	}
	return events, w.advance(ctx, tx, list)
}

// assignPositions gives positions and partitions to the events that are not stored yet, and returns copies of them.
func assignPositions(chunk []eventstore.RecordedEvent, byID streams, positions []int64) []eventstore.RecordedEvent {
	events := make([]eventstore.RecordedEvent, 0, len(chunk))
	for i := range chunk {
		if e, s := &chunk[i], byID[chunk[i].Stream]; e.Version > s.version {
			e.Position, e.Partition, e.PartitionKey = eventstore.PositionAt(positions[len(events)]), s.partition, cmp.Or(s.key, s.name)
			if events = append(events, *e); e.Version == 1 {
				s.floor = e.Position.Ordinal() - 1
			}
		}
	}
	return events
}

// seal encrypts payloads with this store's keys, even if another store has encrypted them: an erasure must reach them.
func (w Writer) seal(ctx context.Context, db pgsql.DB, payloads []personal.Payload) error {
	if len(payloads) == 0 {
		return nil
	}
	keys, err := w.Keyring.Find(ctx, db, w.Schema)
	if err != nil {
		return err
	}
	if err := keys.Seal(ctx, payloads); err != nil {
		return fmt.Errorf("encrypt personal values, which needs the source store's keys if it encrypted them: %w", err)
	}
	return nil
}

func (w Writer) copyEvents(ctx context.Context, tx pgx.Tx, events []eventstore.RecordedEvent, byID streams) error {
	const columns = "position version recorded_at partition stream_id partition_key " + dataColumns
	return w.copyRows(ctx, tx, "events", columns, len(events), func(row []any, i int) ([]any, error) {
		e, s := &events[i], byID[events[i].Stream]
		at := pgtype.Timestamptz{Time: e.RecordedAt, Valid: true}
		return appendData(append(row, e.Position.Ordinal(), int64(e.Version), at, int32(e.Partition), s.name, s.key), &e.EventData)
	})
}

const dataColumns = "id schema_version flags type content_type tenant correlation_id causation_id actor headers data"

// appendData appends the values of dataColumns.
func appendData(row []any, e *eventstore.EventData) ([]any, error) {
	m := &e.Metadata
	headers, err := eventstore.EncodeHeaders(m.Headers)
	return append(row, pgtype.UUID{Bytes: e.ID, Valid: true}, int32(e.SchemaVersion), int32(e.Flags), e.Type, e.ContentType,
		m.Tenant, m.CorrelationID, m.CausationID, m.Actor, pgsql.NotNull(headers), pgsql.NotNull(e.Data)), err
}

// copyRows copies n rows into a parent table, which has the grants and triggers. fill appends the values of row i.
func (w Writer) copyRows(ctx context.Context, tx pgx.Tx, table, columns string, n int, fill func(row []any, i int) ([]any, error)) error {
	if n == 0 {
		return nil
	}
	names := strings.Fields(columns)
	row := make([]any, 0, len(names))
	_, err := tx.CopyFrom(ctx, pgx.Identifier{w.Schema, table}, names, pgx.CopyFromSlice(n, func(i int) ([]any, error) { return fill(row, i) }))
	return err
}
