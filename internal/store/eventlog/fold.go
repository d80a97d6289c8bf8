package eventlog

import (
	"bytes"
	"cmp"
	"encoding/binary"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/privacy/personal"
)

// FoldColumns selects the part of an event that a repository needs for a fold. Like [Columns], it starts with the
// position and version, and ends with the payload. Usual values become NULL, which is cheaper to send. Only
// the first event has its time, from which a snapshot policy counts.
const FoldColumns = `e.position, e.version, CASE WHEN e.version = 1 THEN e.recorded_at END` + foldColumnsAfterTime

// TimedFoldColumns is [FoldColumns] with the time of every event.
const TimedFoldColumns = `e.position, e.version, e.recorded_at` + foldColumnsAfterTime

const foldColumnsAfterTime = `, e.id, nullif(e.schema_version, 1), e.type,
       nullif(e.content_type, '` + usualContentType + `'), e.partition, e.data`

const usualContentType = "application/msgpack"

// Indexes in [FoldColumns]. The first four are those of [Columns].
const (
	foldSchemaVersion = colID + 1 + iota
	foldType
	foldContentType
	foldPartition
	foldData
	FoldColumnCount
)

// FoldEvent decodes the current row, which begins with [FoldColumns], into e, which must be zero.
func (d *Decoder) FoldEvent(rows pgx.Rows, e *eventstore.RecordedEvent) (err error) {
	raw := rows.RawValues()
	if !d.checked {
		d.checked, d.binary = true, true
		for i, field := range rows.FieldDescriptions()[:FoldColumnCount] {
			d.binary = d.binary && (field.Format == pgtype.BinaryFormatCode || i == foldType || i == foldContentType)
		}
	}
	if d.binary && raw[colRecordedAt] == nil {
		e.Position = eventstore.PositionAt(int64(binary.BigEndian.Uint64(raw[colPosition])))
		e.Version = eventstore.Version(binary.BigEndian.Uint64(raw[colVersion]))
		e.Partition = int(binary.BigEndian.Uint32(raw[foldPartition]))
		e.ID, e.SchemaVersion, e.Data = [16]byte(raw[colID]), 1, bytes.Clone(raw[foldData])
		if raw[foldSchemaVersion] != nil {
			e.SchemaVersion = int(int32(binary.BigEndian.Uint32(raw[foldSchemaVersion])))
		}
	} else if err = scanForFold(rows, e); err != nil {
		return err
	}
	if personal.IsEnvelope(e.Data) {
		d.Personal = true
		personal.Expect(e.Data)
	}
	d.Bytes += len(e.Data)
	e.Type, e.ContentType = d.internedText(raw, foldType), usualContentType
	if raw[foldContentType] != nil {
		e.ContentType = d.internedText(raw, foldContentType)
	}
	return nil
}

// scanForFold is [scan] for [FoldColumns].
func scanForFold(rows pgx.Rows, e *eventstore.RecordedEvent) error {
	var (
		position, version int64
		at                pgtype.Timestamptz
		id                pgtype.UUID
		schemaVersion     pgtype.Int4
	)
	targets := make([]any, len(rows.RawValues()))
	copy(targets, []any{&position, &version, &at, &id, &schemaVersion, nil, nil, &e.Partition, &e.Data})
	err := rows.Scan(targets...)
	e.Position, e.Version, e.RecordedAt, e.ID = eventstore.PositionAt(position), eventstore.Version(version), at.Time.UTC(), id.Bytes
	e.SchemaVersion = cmp.Or(int(schemaVersion.Int32), 1)
	return err
}
