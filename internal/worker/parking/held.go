package parking

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pagesize"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// Held is a message that is queued behind its blocked key. It is stored because its source cannot deliver it again.
type Held struct {
	Key
	Message  eventstore.RecordedEvent
	Previous eventstore.Position // the preceding message in the same topic and partition; zero if unknown
	// Present is false for a placeholder, of which only the position and the partition are valid.
	Present bool
	// Fill stores the message only if it has a placeholder.
	Fill bool
	// Since is when the row was stored. Only reads set it.
	Since time.Time
}

// ReadHeld reads the first held messages of a key in order, up to limit or [pagesize.Bytes].
func ReadHeld(ctx context.Context, q pgsql.DB, o Owner, k Key, limit int) ([]Held, error) {
	rows, _ := q.Query(ctx, o.sql(heldSQL), o.Consumer, o.Version, k.Topic, k.PartitionKey, limit)
	all, err := pgx.CollectRows(rows, scanHeld)
	if err != nil {
		return nil, fmt.Errorf("parking: read the held messages of key %q: %w", k.PartitionKey, err)
	}
	return all, nil
}

func scanHeld(row pgx.CollectableRow) (h Held, err error) {
	var m message
	var previous int64
	var partition int
	err = row.Scan(append([]any{&h.Topic, &h.PartitionKey, &h.Since, &m.position, &previous, &partition, &h.Present}, m.targets()...)...)
	if err == nil {
		h.Previous = eventstore.PositionAt(previous)
		h.Message, err = m.event(partition, h.PartitionKey)
	}
	return h, err
}

func queueHeld(b *pgx.Batch, o Owner, all []Held) {
	if len(all) == 0 {
		return
	}
	var w heldRows
	for _, h := range all {
		w.add(h)
	}
	o.queue(b, holdSQL, w.topics, w.keys, w.positions, w.previous, w.partitions, w.present, w.ids, w.streams, w.versions,
		w.types, w.schemas, w.flags, w.contentTypes, w.tenants, w.correlations, w.causations, w.actors, w.headers, w.data, w.recorded, w.fill)
}

// heldRows holds the arguments of holdSQL, one slice per column.
type heldRows struct {
	topics, keys                                                            []string
	positions, previous, versions                                           []int64
	partitions, schemas, flags                                              []int32
	present, fill                                                           []bool
	ids                                                                     []pgtype.UUID
	streams, types, contentTypes, tenants, correlations, causations, actors []string
	headers, data                                                           [][]byte
	recorded                                                                []time.Time
}

func (w *heldRows) add(h Held) {
	e := h.Message
	var id pgtype.UUID
	stream := ""
	if h.Present {
		id, stream = pgtype.UUID{Bytes: e.ID, Valid: true}, streamOf(&e)
	}
	w.topics, w.keys = append(w.topics, h.Topic), append(w.keys, h.PartitionKey)
	w.positions, w.previous = append(w.positions, e.Position.Ordinal()), append(w.previous, h.Previous.Ordinal())
	w.partitions, w.present, w.fill = append(w.partitions, int32(e.Partition)), append(w.present, h.Present), append(w.fill, h.Fill)
	w.ids, w.streams, w.versions = append(w.ids, id), append(w.streams, stream), append(w.versions, int64(e.Version))
	w.types, w.schemas, w.flags = append(w.types, e.Type), append(w.schemas, int32(e.SchemaVersion)), append(w.flags, int32(e.Flags))
	w.contentTypes, w.tenants = append(w.contentTypes, e.ContentType), append(w.tenants, e.Metadata.Tenant)
	w.correlations, w.causations = append(w.correlations, e.Metadata.CorrelationID), append(w.causations, e.Metadata.CausationID)
	w.actors, w.headers, w.data = append(w.actors, e.Metadata.Actor), append(w.headers, headersOf(e)), append(w.data, pgsql.NotNull(e.Data))
	w.recorded = append(w.recorded, e.RecordedAt)
}

// holdSQL inserts new rows and fills placeholders. PostgreSQL rejects a statement that writes a row twice, so
// duplicates are removed first; a message wins over its placeholder.
const holdSQL = `
WITH u AS MATERIALIZED (
  SELECT DISTINCT ON (u.topic, u.sequence, u.position) u.*
    FROM unnest($3::text[], $4::text[], $5::bigint[], $6::bigint[], $7::int[], $8::bool[], $9::uuid[], $10::text[], $11::bigint[], $12::text[],
                $13::int[], $14::int[], $15::text[], $16::text[], $17::text[], $18::text[], $19::text[], $20::bytea[], $21::bytea[],
                $22::timestamptz[], $23::bool[])
      AS u(topic, sequence, position, previous, partition, present, id, stream_id, stream_version, type, schema_version, flags, content_type,
           tenant, correlation_id, causation_id, actor, headers, data, recorded_at, fill)
   ORDER BY u.topic, u.sequence, u.position, u.present DESC, u.fill)
INSERT INTO {schema}.held AS h (consumer, version, topic, sequence, position, previous, partition, present, id, stream_id, stream_version, type,
         schema_version, flags, content_type, tenant, correlation_id, causation_id, actor, headers, data, recorded_at)
SELECT $1, $2, u.topic, u.sequence, u.position, u.previous, u.partition, u.present, u.id, u.stream_id, u.stream_version, u.type,
       u.schema_version, u.flags, u.content_type, u.tenant, u.correlation_id, u.causation_id, u.actor, u.headers, u.data, u.recorded_at
  FROM u
 WHERE NOT u.fill OR EXISTS (SELECT FROM {schema}.held k WHERE k.consumer = $1 AND k.version = $2 AND k.topic = u.topic
                                AND k.sequence = u.sequence AND k.position = u.position)
ON CONFLICT (consumer, version, topic, sequence, position) DO UPDATE
   SET present = true, previous = excluded.previous, id = excluded.id, stream_id = excluded.stream_id, stream_version = excluded.stream_version,
       type = excluded.type, schema_version = excluded.schema_version, flags = excluded.flags, content_type = excluded.content_type,
       tenant = excluded.tenant, correlation_id = excluded.correlation_id, causation_id = excluded.causation_id, actor = excluded.actor,
       headers = excluded.headers, data = excluded.data, recorded_at = excluded.recorded_at
 WHERE excluded.present AND NOT h.present`

const dropHeldSQL = `
DELETE FROM {schema}.held WHERE consumer = $1 AND version = $2 AND topic = $3 AND sequence = $4 AND position <= $5`

const dropPlaceholderSQL = `
DELETE FROM {schema}.held WHERE consumer = $1 AND version = $2 AND topic = $3 AND sequence = $4 AND position = $5 AND NOT present`

var heldSQL = heldPage(`{schema}.held WHERE consumer = $1 AND version = $2 AND topic = $3 AND sequence = $4`)

// heldPage selects at most $5 rows for scanHeld.
func heldPage(from string) string {
	return pagesize.SQL(`topic, sequence, held_at, position, previous, partition, present, id, stream_id, stream_version, type,
       schema_version, flags, content_type, tenant, correlation_id, causation_id, actor, headers, data, recorded_at`,
		`SELECT * FROM `+from+` ORDER BY position LIMIT $5`, "position", pagesize.EventSize, pagesize.Bytes)
}

// ReadAwaited returns the partition keys that have placeholders.
func (o Owner) ReadAwaited(ctx context.Context, db pgsql.DB) ([]string, error) {
	rows, _ := db.Query(ctx, o.sql(`SELECT DISTINCT sequence FROM `+queuedRows+` AND NOT present`), o.Consumer, o.Version)
	return pgx.CollectRows(rows, pgx.RowTo[string])
}

// FindHeld reports whether a partition key has a held message or placeholder at a position. It also returns the lowest
// position that the key holds, or zero.
func (o Owner) FindHeld(ctx context.Context, db pgsql.DB, key string, at eventstore.Position) (found bool, lowest eventstore.Position, err error) {
	var ordinal int64
	err = db.QueryRow(ctx, o.sql(`
SELECT EXISTS (SELECT FROM `+queuedRows+` AND sequence = $3 AND position = $4),
       coalesce((SELECT min(position) FROM `+queuedRows+` AND sequence = $3), 0)`), o.Consumer, o.Version, key, at.Ordinal()).Scan(&found, &ordinal)
	return found, eventstore.PositionAt(ordinal), err
}

// queuedRows are the held rows of an inbox's blocked keys.
const queuedRows = `{schema}.held WHERE consumer = $1 AND version = $2 AND topic = ''`
