package importer

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/keyring"
	"github.com/daybook-go/daybook/internal/personal"
	"github.com/daybook-go/daybook/internal/pgsql"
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

// Write stores the new events of chunk and returns them as stored. It leaves chunk unchanged, so it can be retried.
// Like an append, it locks the streams, then registers as a writer, and only then draws positions.
func (w Writer) Write(ctx context.Context, tx pgx.Tx, chunk []eventstore.RecordedEvent) ([]eventstore.RecordedEvent, error) {
	list, byID, err := w.group(chunk)
	if err != nil {
		return nil, err
	}
	if err := w.lock(ctx, tx, list); err != nil {
		return nil, err
	}
	if err := w.verify(ctx, tx, list); err != nil {
		return nil, err
	}
	events, err := w.newEvents(ctx, tx, chunk, byID)
	if err != nil || len(events) == 0 {
		return nil, err
	}
	selected, mapped, err := w.route(ctx, tx, events)
	if err != nil {
		return nil, err
	}
	var positions []int64
	var now time.Time
	b := &pgx.Batch{}
	b.Queue(w.SQL.register)
	b.Queue(w.SQL.draw, len(events)+len(mapped), w.Now).QueryRow(func(row pgx.Row) error { return row.Scan(&positions, &now) })
	if err := tx.SendBatch(ctx, b).Close(); err != nil {
		return nil, err
	}
	for i := range events {
		if events[i].Position = eventstore.PositionAt(positions[i]); events[i].Version == 1 {
			byID[events[i].Stream].floor = positions[i] - 1
		}
	}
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

// newEvents returns the events that are not stored yet, encrypted.
func (w Writer) newEvents(ctx context.Context, tx pgx.Tx, chunk []eventstore.RecordedEvent, byID streams) ([]eventstore.RecordedEvent, error) {
	events := make([]eventstore.RecordedEvent, 0, len(chunk))
	var payloads []personal.Payload
	for _, e := range chunk {
		if s := byID[e.Stream]; e.Version > s.version {
			e.Partition, e.PartitionKey = s.partition, cmp.Or(s.key, s.name)
			if events = append(events, e); personal.IsEnvelope(e.Data) {
				payloads = append(payloads, personal.Payload{Data: &events[len(events)-1].Data, Owner: e.ID, Derived: true})
			}
		}
	}
	return events, w.seal(ctx, tx, payloads)
}

// seal encrypts payloads with this store's keys, even if another store has encrypted them: an erasure must reach them.
func (w Writer) seal(ctx context.Context, tx pgx.Tx, payloads []personal.Payload) error {
	if len(payloads) == 0 {
		return nil
	}
	keys, err := w.Keyring.Find(ctx, tx, w.Schema)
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
