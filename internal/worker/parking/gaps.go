package parking

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

const (
	// GapTopic marks the held messages of an inbox that wait for a missing message of their partition.
	GapTopic = "gap"
	// TypeHead is the type of a gap row without payload that only advances the checkpoint.
	TypeHead = "daybook.head"
)

// StoreGap stores a message that arrived after a gap, or its marker if present is false. A message replaces its marker.
func (o Owner) StoreGap(b *pgx.Batch, e eventstore.RecordedEvent, previous eventstore.Position, present bool) {
	columns := columnsOf(e)
	if !present {
		columns[0] = nil // a marker has no ID
	}
	o.queue(b, storeGapSQL, append([]any{e.PartitionKey, e.Position.Ordinal(), previous.Ordinal(), e.Partition, present}, columns...)...)
}

// DropHeads removes the head markers of a partition before a position.
func (o Owner) DropHeads(b *pgx.Batch, partition int, before eventstore.Position) {
	o.queue(b, `DELETE FROM `+gapRows+` AND partition = $3 AND sequence = '' AND NOT present AND position < $4`, partition, before.Ordinal())
}

// DropGap removes the gap rows up to a position. A negative partition means all.
func (o Owner) DropGap(b *pgx.Batch, partition int, through eventstore.Position) {
	if partition < 0 {
		o.queue(b, `DELETE FROM `+gapRows+` AND position <= $3`, through.Ordinal())
		return
	}
	o.queue(b, `DELETE FROM `+gapRows+` AND partition = $3 AND position <= $4`, partition, through.Ordinal())
}

// ReadGap reads the gap rows of a partition after a position, up to limit or [pagesize.Bytes].
func (o Owner) ReadGap(ctx context.Context, db pgsql.DB, partition int, after eventstore.Position, limit int) ([]Held, error) {
	rows, _ := db.Query(ctx, o.sql(readGapSQL), o.Consumer, o.Version, partition, after.Ordinal(), limit)
	return pgx.CollectRows(rows, scanHeld)
}

// GapsSQL selects the place and age of every gap row of version $2 of consumer $1, in order.
const GapsSQL = `SELECT partition, position, previous, held_at FROM ` + gapRows + ` ORDER BY partition, position`

const gapRows = `{schema}.held WHERE consumer = $1 AND version = $2 AND topic = '` + GapTopic + `'`

var readGapSQL = heldPage(gapRows + ` AND partition = $3 AND position > $4`)

const storeGapSQL = `
INSERT INTO {schema}.held AS h (consumer, version, topic, sequence, position, previous, partition, present, id, stream_id, stream_version,
       type, schema_version, flags, content_type, tenant, correlation_id, causation_id, actor, headers, data, recorded_at)
VALUES ($1, $2, '` + GapTopic + `', $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14, $15, $16, $17, $18, $19, $20, $21)
ON CONFLICT (consumer, version, topic, sequence, position) DO UPDATE
   SET present = excluded.present, id = excluded.id, stream_id = excluded.stream_id, stream_version = excluded.stream_version,
       type = excluded.type, schema_version = excluded.schema_version, flags = excluded.flags, content_type = excluded.content_type,
       tenant = excluded.tenant, correlation_id = excluded.correlation_id, causation_id = excluded.causation_id, actor = excluded.actor,
       headers = excluded.headers, data = excluded.data, recorded_at = excluded.recorded_at
 WHERE NOT h.present AND (excluded.present OR excluded.type = '` + TypeHead + `')`
