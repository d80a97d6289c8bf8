// Package eventlog reads the log for the packages that do not own it. A [Reader] scans and looks up events, within byte
// limits and with the check for missing history. The SQL fragments answer the same questions inside other statements.
package eventlog

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/store/pagesize"
)

// ErrCapped reports an event that was too large for [CappedColumns].
var ErrCapped = errors.New("an event is larger than the query allows")

// Collect reads and closes rows of [Columns] or [CappedColumns]. It also returns the size of their payloads and headers.
func Collect(rows pgx.Rows, sizeHint int) (events []eventstore.RecordedEvent, size int, err error) {
	defer rows.Close()
	events = make([]eventstore.RecordedEvent, 0, sizeHint)
	var d Decoder
	for rows.Next() {
		if rows.RawValues()[colData] == nil {
			return nil, 0, ErrCapped
		}
		events = append(events, eventstore.RecordedEvent{})
		if err := d.decode(&events[len(events)-1], rows, nil); err != nil {
			return nil, 0, err
		}
	}
	return events, d.Bytes, rows.Err()
}

// Indexes in [Columns].
const (
	colPosition = iota
	colVersion
	colRecordedAt
	colID
	colPartition
	colSchemaVersion
	colFlags
	colStream
	colKey
	colType
	colContentType
	colTenant
	colCorrelation
	colCausation
	colActor
	colHeaders
	colData
	columnCount
)

// binaryTypes has the type of each column that is not text. Text is the same in both wire formats.
var binaryTypes = [columnCount]uint32{
	colPosition: pgtype.Int8OID, colVersion: pgtype.Int8OID, colRecordedAt: pgtype.TimestamptzOID, colID: pgtype.UUIDOID,
	colPartition: pgtype.Int4OID, colSchemaVersion: pgtype.Int4OID, colFlags: pgtype.Int4OID,
	colHeaders: pgtype.ByteaOID, colData: pgtype.ByteaOID,
}

// Decoder decodes the rows of one result. Events share the strings that repeat from row to row.
type Decoder struct {
	Bytes    int  // the size of all payloads and headers that were read
	Personal bool // [Decoder.FoldEvent] has read a payload with personal fields

	checked, binary bool
	targets         []any
	previous        [columnCount]string
	interned        map[string]string
}

// Event decodes the current row, which ends with [Columns]. Any leading columns are scanned into before.
func (d *Decoder) Event(rows pgx.Rows, before ...any) (e eventstore.RecordedEvent, err error) {
	err = d.decode(&e, rows, before)
	return e, err
}

func (d *Decoder) decode(e *eventstore.RecordedEvent, rows pgx.Rows, before []any) (err error) {
	raw := rows.RawValues()[len(before):]
	if !d.checked {
		d.checked, d.binary = true, isBinary(rows.FieldDescriptions()[len(before):])
	}
	headers := raw[colHeaders]
	if !d.binary || !decodeBinary(e, raw) {
		*e, headers, err = scan(rows, before)
	} else if len(before) > 0 {
		d.targets = append(append(d.targets[:0], before...), make([]any, columnCount)...)
		err = rows.Scan(d.targets...)
	}
	if err != nil {
		return err
	}
	personal.Expect(e.Data)
	d.Bytes += len(e.Data) + len(headers)
	e.PartitionKey = d.text(raw, colStream)
	e.Stream.Category, e.Stream.ID, _ = strings.Cut(e.PartitionKey, "-")
	if len(raw[colKey]) > 0 {
		e.PartitionKey = d.internedText(raw, colKey)
	}
	e.Type, e.ContentType = d.internedText(raw, colType), d.internedText(raw, colContentType)
	e.Metadata.Tenant, e.Metadata.Actor = d.internedText(raw, colTenant), d.internedText(raw, colActor)
	e.Metadata.CorrelationID, e.Metadata.CausationID = d.text(raw, colCorrelation), d.text(raw, colCausation)
	if e.Metadata.Headers, err = protocol.DecodeHeaders(headers); err != nil {
		return fmt.Errorf("position %d: %w", e.Position.Ordinal(), err)
	}
	return nil
}

func isBinary(fields []pgconn.FieldDescription) bool {
	for i, oid := range binaryTypes {
		if oid != 0 && (fields[i].DataTypeOID != oid || fields[i].Format != pgtype.BinaryFormatCode) {
			return false
		}
	}
	return true
}

// decodeBinary is [scan] for the binary format. It reports false for a NULL or an infinite time.
func decodeBinary(e *eventstore.RecordedEvent, raw [][]byte) bool {
	for _, value := range raw[:colStream] {
		if value == nil {
			return false
		}
	}
	bigint := func(column int) int64 { return int64(binary.BigEndian.Uint64(raw[column])) }
	integer := func(column int) int { return int(int32(binary.BigEndian.Uint32(raw[column]))) }
	micros := bigint(colRecordedAt)
	if micros == math.MaxInt64 || micros == math.MinInt64 || raw[colData] == nil {
		return false
	}
	e.RecordedAt = timeAt(micros)
	e.Position, e.Version = eventstore.PositionAt(bigint(colPosition)), eventstore.Version(bigint(colVersion))
	e.Partition, e.SchemaVersion, e.Flags = integer(colPartition), integer(colSchemaVersion), eventstore.Flags(integer(colFlags))
	e.ID, e.Data = [16]byte(raw[colID]), bytes.Clone(raw[colData])
	return true
}

// timeAt converts the binary form of a time.
func timeAt(micros int64) time.Time {
	const year2000 = 946_684_800 // PostgreSQL's epoch in Unix seconds
	return time.Unix(year2000+micros/1e6, micros%1e6*1e3).UTC()
}

// scan reads the columns that are not text, in any format.
func scan(rows pgx.Rows, before []any) (e eventstore.RecordedEvent, headers []byte, err error) {
	var position int64
	var id pgtype.UUID
	err = rows.Scan(slices.Concat(before, []any{
		colPosition: &position, colVersion: &e.Version, colRecordedAt: &e.RecordedAt, colID: &id, colPartition: &e.Partition,
		colSchemaVersion: &e.SchemaVersion, colFlags: &e.Flags, colHeaders: &headers, colData: &e.Data,
	})...)
	e.Position, e.ID, e.RecordedAt = eventstore.PositionAt(position), id.Bytes, e.RecordedAt.UTC()
	return e, headers, err
}

// text returns a column's value, shared with the previous row if equal.
func (d *Decoder) text(raw [][]byte, column int) string {
	if d.previous[column] != string(raw[column]) {
		d.previous[column] = string(raw[column])
	}
	return d.previous[column]
}

// internedText is like text, for a column with few distinct values. It interns the values once it has seen more than
// one.
func (d *Decoder) internedText(raw [][]byte, column int) string {
	if previous := d.previous[column]; previous != "" && previous != string(raw[column]) {
		d.previous[column] = d.Intern(raw[column])
	}
	return d.text(raw, column)
}

// maxInterned bounds the table of one page; values beyond it get a string of their own.
const maxInterned = 256

// Intern returns b as a string, shared with earlier equal values.
func (d *Decoder) Intern(b []byte) string {
	if len(b) == 0 {
		return ""
	}
	if s, ok := d.interned[string(b)]; ok { // does not allocate
		return s
	}
	s := string(b)
	if d.interned == nil {
		d.interned = make(map[string]string)
	}
	if len(d.interned) < maxInterned {
		d.interned[s] = s
	}
	return s
}

// Columns selects an event from the alias e.
const Columns = smallColumns + `, e.headers, e.data`

// CappedColumns is [Columns] with NULL for the headers and payload of an event that is larger than the expression bytes.
func CappedColumns(bytes string) string {
	fits := pagesize.EventSize + ` <= ` + bytes
	return smallColumns + `, CASE WHEN octet_length(e.headers) > 0 AND ` + fits + ` THEN e.headers END, CASE WHEN ` + fits + ` THEN e.data END`
}

const smallColumns = `e.position, e.version, e.recorded_at, e.id, e.partition, e.schema_version, e.flags, e.stream_id, e.partition_key, e.type,
       e.content_type, e.tenant, e.correlation_id, e.causation_id, e.actor`

// SQL expressions for a row of events or outbox. The optional correlation indexes store them, so they must not change.
const (
	// TraceID is the correlation ID. A row without one starts a trace under its own ID.
	TraceID = `coalesce(nullif(correlation_id, ''), id::text)`
	// TraceHash has a fixed size, so no ID is too long for the index.
	TraceHash = `hashtextextended(` + TraceID + `, 0)`
)
