// Package eventrows decodes rows of the events table.
package eventrows

import (
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/personal"
)

// Collect reads and closes rows of [Columns]. It also returns the size of their payloads and headers.
func Collect(rows pgx.Rows, sizeHint int) (events []eventstore.RecordedEvent, bytes int, err error) {
	defer rows.Close()
	events = make([]eventstore.RecordedEvent, 0, sizeHint)
	var d Decoder
	for rows.Next() {
		e, err := d.Event(rows)
		if err != nil {
			return nil, 0, err
		}
		events = append(events, e)
	}
	return events, d.Bytes, rows.Err()
}

// Decoder makes events of rows. It remembers the last value of columns that repeat from row to row, so that a page of a
// million equal type names holds one string.
type Decoder struct {
	id                                                                       pgtype.UUID
	at                                                                       time.Time
	headers                                                                  []byte
	streamText, typ, contentType, tenant, correlation, causation, actor, key pgtype.DriverBytes
	interned                                                                 map[string]string
	Bytes                                                                    int // of all payloads and headers read
}

// Event reads a row of [Columns], which may follow others that go to before.
func (d *Decoder) Event(rows pgx.Rows, before ...any) (eventstore.RecordedEvent, error) {
	var e eventstore.RecordedEvent
	var position int64
	var schemaVersion, flags, partition int32
	err := rows.Scan(append(before, &position, &e.Version, &d.at, &d.id, &partition, &schemaVersion, &flags, &d.streamText, &d.key, &d.typ,
		&d.contentType, &d.tenant, &d.correlation, &d.causation, &d.actor, (*pgtype.DriverBytes)(&d.headers), &e.Data)...)
	if err != nil {
		return e, err
	}
	personal.Expect(e.Data)
	d.Bytes += len(e.Data) + len(d.headers)
	text := string(d.streamText)
	category, id, _ := strings.Cut(text, "-")
	e.Stream = eventstore.StreamID{Category: category, ID: id}
	e.Position, e.RecordedAt = eventstore.PositionAt(position), d.at.UTC()
	e.ID, e.Partition, e.SchemaVersion, e.Flags = d.id.Bytes, int(partition), int(schemaVersion), eventstore.Flags(flags)
	e.PartitionKey = text
	if len(d.key) > 0 {
		e.PartitionKey = d.Intern(d.key)
	}
	e.Type, e.ContentType = d.Intern(d.typ), d.Intern(d.contentType)
	e.Metadata.Tenant, e.Metadata.Actor = d.Intern(d.tenant), d.Intern(d.actor)
	e.Metadata.CorrelationID, e.Metadata.CausationID = string(d.correlation), string(d.causation)
	if e.Metadata.Headers, err = eventstore.DecodeHeaders(d.headers); err != nil {
		return e, fmt.Errorf("position %d: %w", position, err)
	}
	return e, nil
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
const Columns = `e.position, e.version, e.recorded_at, e.id, e.partition, e.schema_version, e.flags, e.stream_id, e.partition_key, e.type,
       e.content_type, e.tenant, e.correlation_id, e.causation_id, e.actor, e.headers, e.data`
