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
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/privacy/keyring"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/tagsql"
)

// Writer writes chunks to one store.
type Writer struct {
	SQL        *Statements
	Schema     string
	Partitions int
	Routes     []eventstore.Route
	Now        *time.Time // the time of outbox rows; nil selects the database's clock
	Keyring    *keyring.Finder
	Origin     eventlog.Origin
	Tags       *tagsql.Tags
	// RefuseTaken checks the claims of unique keys as an append does.
	RefuseTaken bool
	// WarnOfTags receives the names that a chunk makes not ready, and the unique keys to which it adds duplicates.
	WarnOfTags func(delayed, duplicated []string)
	// KeepEncrypted leaves payloads unchanged that are already encrypted for this store.
	KeepEncrypted bool
	// RunEffects leaves the flags unchanged. Otherwise every event and message gets [eventstore.FlagMoved].
	RunEffects bool
	// Lifecycle may be nil.
	Lifecycle *Lifecycle
	// LeftOut has the first version that is left out of each stream whose stored events differ. Write adds to it. If it
	// is nil, such a stream is an error.
	LeftOut map[eventstore.StreamID]eventstore.Version
}

// Batch is a chunk that is ready to be written: its personal values are encrypted, and its outbox rows are known.
type Batch struct {
	events   []eventstore.RecordedEvent
	selected []run // selected and mapped point into events
	mapped   []*message
	refusals []error // by event: why an append would refuse its personal values
	appended []bool  // by event; see [eventlog.Origin.WasAppended]
	copied   []bool  // by event: it has a position in another store, which has accepted its time
	// marked has the tenants of the events that the import has given [eventstore.FlagMoved].
	marked     []string
	lifecycles map[eventstore.StreamID]lifecycle
}

// ChangesLifecycle reports whether b closes a stream or starts a period, which it does even if its events are stored.
func (b Batch) ChangesLifecycle() bool { return len(b.lifecycles) > 0 }

// markMoved keeps consumers from having effects for the events and messages of b.
func (b *Batch) markMoved() {
	for i := range b.events {
		e := &b.events[i].EventData
		if tenant := tenancy.Of(e); tenant != "" && !tenancy.Moved(e) {
			b.marked = append(b.marked, tenant)
		}
		e.Flags |= eventstore.FlagMoved
	}
	for _, m := range b.mapped {
		m.Flags |= eventstore.FlagMoved
	}
	slices.Sort(b.marked)
	b.marked = slices.Compact(b.marked)
}

// Positions returns the highest number of log positions that writing the batch can use.
func (b Batch) Positions() int { return len(b.events) + len(b.mapped) }

// Prepare encrypts the personal values of chunk and applies the routes. It takes ownership of chunk. Call it before the
// transaction begins, because fetching keys and running routes can be slow.
func (w Writer) Prepare(ctx context.Context, db pgsql.DB, chunk []eventstore.RecordedEvent) (Batch, error) {
	lifecycles := w.lifecyclesOf(chunk)
	refusals := make([]error, len(chunk))
	var payloads []personal.Payload
	for i := range chunk {
		if e := &chunk[i]; personal.IsEnvelope(e.Data) {
			payloads = append(payloads, personal.Payload{Data: &e.Data, Owner: e.ID, Tenant: tenancy.Of(&e.EventData), Derived: true, Refusal: &refusals[i]})
		}
	}
	if w.KeepEncrypted && len(payloads) > 0 {
		own, _, err := keyring.Table{DB: db, Schema: w.Schema}.Root(ctx)
		if err != nil {
			return Batch{}, err
		}
		payloads = slices.DeleteFunc(payloads, func(p personal.Payload) bool {
			ring, sealed := personal.SealedBy(*p.Data, p.Owner)
			return sealed && ring == own.ID && personal.TenantOf(*p.Data) == p.Tenant
		})
	}
	if err := w.seal(ctx, db, payloads); err != nil {
		return Batch{}, err
	}
	if err := w.retag(chunk); err != nil {
		return Batch{}, err
	}
	selected, mapped, err := w.route(ctx, db, chunk)
	appended, copied := make([]bool, len(chunk)), make([]bool, len(chunk))
	for i := range chunk {
		appended[i], copied[i] = w.Origin.WasAppended(&chunk[i]), !chunk[i].Position.IsZero()
	}
	batch := Batch{events: chunk, selected: selected, mapped: mapped, refusals: refusals, appended: appended, copied: copied, lifecycles: lifecycles}
	if !w.RunEffects { // after routing, because routes skip a tenant's events that arrive with the flag
		batch.markMoved()
	}
	return batch, err
}

// Write stores the events of batch that are not stored yet, and returns them with their positions. It can be retried
// after a rollback. It uses the same order as an append: it locks the streams and then the keys of their tags, registers
// the transaction as a writer of the log, and only then takes positions.
func (w Writer) Write(ctx context.Context, tx pgx.Tx, batch Batch) ([]eventstore.RecordedEvent, error) {
	list, byID, err := w.groupByStream(batch)
	if err != nil {
		return nil, err
	}
	if err := w.lock(ctx, tx, list); err != nil {
		return nil, err
	}
	if err := w.verify(ctx, tx, list); err != nil {
		return nil, err
	}
	if err := w.checkForgotten(batch, byID); err != nil {
		return nil, err
	}
	if err := w.checkClosing(ctx, tx, list); err != nil {
		return nil, err
	}
	count := 0
	for _, s := range list {
		count += int(max(s.last()-s.version, 0))
	}
	if count == 0 {
		return nil, w.advance(ctx, tx, list)
	}
	stored := func(e *eventstore.RecordedEvent) bool { return e.Version <= byID[e.Stream].version }
	selected := slices.DeleteFunc(slices.Clone(batch.selected), func(r run) bool { return stored(r.first) })
	mapped := slices.DeleteFunc(slices.Clone(batch.mapped), func(m *message) bool { return stored(m.source) })
	tags, err := w.lockTags(ctx, tx, batch.events, byID)
	if err != nil {
		return nil, err
	}
	var positions []int64
	var now time.Time
	b := &pgx.Batch{}
	b.Queue(w.SQL.register)
	if len(batch.marked) > 0 {
		b.Queue(pgsql.Expand(refuseArrivingSQL, w.Schema), batch.marked)
	}
	tags.Begin(b)
	b.Queue(w.SQL.draw, count+len(mapped), w.Now).QueryRow(func(row pgx.Row) error { return row.Scan(&positions, &now) })
	if err := tx.SendBatch(ctx, b).Close(); err != nil {
		return nil, err
	}
	if err := checkTimes(batch, byID, now); err != nil {
		return nil, err
	}
	events := assignPositions(batch.events, byID, positions, now)
	if err := w.copyEvents(ctx, tx, events, byID); err != nil {
		return nil, err
	}
	if err := tags.End(ctx, tx); err != nil {
		return nil, err
	}
	w.WarnOfTags(tags.Delayed, tags.Duplicated)
	if err := w.copyRuns(ctx, tx, selected, now); err != nil {
		return nil, err
	}
	if err := w.copyMessages(ctx, tx, mapped, positions[len(events):], now); err != nil {
		return nil, err
	}
	imported := slices.Clone(positions[len(events):])
	for i := range batch.events {
		if e := &batch.events[i]; !stored(e) && !batch.appended[i] {
			imported = append(imported, e.Position.Ordinal())
		}
	}
	if err := eventlog.ListImported(ctx, tx, w.Schema, imported); err != nil {
		return nil, err
	}
	return events, w.advance(ctx, tx, list)
}

// assignPositions gives positions and partitions to the events that are not stored yet, and returns copies of them.
// A copy without a time gets now.
func assignPositions(chunk []eventstore.RecordedEvent, byID streams, positions []int64, now time.Time) []eventstore.RecordedEvent {
	events := make([]eventstore.RecordedEvent, 0, len(chunk))
	for i := range chunk {
		if e, s := &chunk[i], byID[chunk[i].Stream]; e.Version > s.version {
			e.Position, e.Partition, e.PartitionKey = eventstore.PositionAt(positions[len(events)]), s.partition, cmp.Or(s.key, s.name)
			if events = append(events, *e); e.Version == 1 {
				s.floor = e.Position.Ordinal() - 1
			}
			if e.RecordedAt.IsZero() {
				events[len(events)-1].RecordedAt = now.UTC()
			}
		}
	}
	return events
}

// seal encrypts payloads with this store's keys. It re-encrypts values that another store has encrypted, because an
// erasure in this store must make them unreadable.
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
	headers, err := protocol.EncodeHeaders(m.Headers)
	return append(row, pgtype.UUID{Bytes: e.ID, Valid: true}, int32(e.SchemaVersion), int32(e.Flags), e.Type, e.ContentType,
		m.Tenant, m.CorrelationID, m.CausationID, m.Actor, pgsql.NotNull(headers), pgsql.NotNull(e.Data)), err
}

// copyRows writes n rows with COPY. It writes to the parent table and not to a partition, because only the parent has
// the grants and triggers. fill appends the values of row i.
func (w Writer) copyRows(ctx context.Context, tx pgx.Tx, table, columns string, n int, fill func(row []any, i int) ([]any, error)) error {
	if n == 0 {
		return nil
	}
	names := strings.Fields(columns)
	row := make([]any, 0, len(names))
	_, err := tx.CopyFrom(ctx, pgx.Identifier{w.Schema, table}, names, pgx.CopyFromSlice(n, func(i int) ([]any, error) { return fill(row, i) }))
	return err
}

// Statements holds the SQL of an import for one schema.
type Statements struct{ applySettings, restoreSettings, lock, heads, stored, register, draw, advance string }

// NewStatements returns the import's statements for a schema. The caller passes the SQL that imports share with
// appends: the statements that apply and restore the store's settings, and the statement that locks streams.
func NewStatements(schema, applySettings, restoreSettings, lock string) Statements {
	x := func(sql string) string { return pgsql.Expand(sql, schema) }
	return Statements{x(applySettings), x(restoreSettings), x(lock), x(headsSQL), x(storedSQL), x(registerSQL), x(drawSQL), x(advanceSQL)}
}

const (
	// headsSQL reads the rows of the streams $1. It omits streams that have no events and are not closed.
	headsSQL = `
SELECT u.ord, s.version, s.closed, s.partition, s.partition_key, s.floor_position
  FROM unnest($1::text[]) WITH ORDINALITY AS u(stream_id, ord),
       LATERAL (SELECT * FROM {schema}.streams x WHERE x.stream_id = u.stream_id LIMIT 1) s
 WHERE s.version > 0 OR s.closed`

	// registerSQL inserts nothing, but fires the events table's statement trigger. The trigger registers the
	// transaction as a writer, so that readers do not advance past its positions before it commits.
	registerSQL = `INSERT INTO {schema}.events (position) SELECT 0 WHERE false`

	// refuseArrivingSQL fails if one of the tenants $1 is arriving. The events table would take the flagged events for
	// those of the move.
	refuseArrivingSQL = `
SELECT {schema}.refuse_tenant(tenant, state) FROM unnest($1::text[]) tenant, {schema}.tenant_state(tenant) state WHERE state = 'arriving'`

	refuseInactiveSQL = `
SELECT {schema}.refuse_tenant(tenant, state) FROM unnest($1::text[]) tenant, {schema}.tenant_state(tenant) state WHERE state IS DISTINCT FROM 'active'`

	drawSQL = `
SELECT array_agg(nextval('{schema}.log_position')), coalesce($2::timestamptz, clock_timestamp()) FROM generate_series(1, $1::int)`

	// advanceSQL updates the locked rows of the streams. It is an upsert because ON CONFLICT always finds rows by
	// primary key, whereas the plan of an UPDATE might scan the table.
	advanceSQL = `
INSERT INTO {schema}.streams AS s (stream_id, version, partition, partition_key, floor_position, closed, truncated_before, last_event_id)
SELECT name, version, partition, key, floor, closed, period, last
  FROM unnest($1::text[], $2::bigint[], $3::int[], $4::text[], $5::bigint[], $6::boolean[], $7::bigint[], $8::uuid[])
       u(name, version, partition, key, floor, closed, period, last)
    ON CONFLICT (stream_id) DO UPDATE SET version = excluded.version, partition = excluded.partition,
       partition_key = excluded.partition_key, floor_position = excluded.floor_position, last_event_id = coalesce(excluded.last_event_id, s.last_event_id),
       closed = s.closed OR excluded.closed, truncated_before = greatest(s.truncated_before, excluded.truncated_before)`
)
