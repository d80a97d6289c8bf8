package appendsql

import (
	"bytes"
	"fmt"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// columns holds the events of an append, one array per column.
type columns struct {
	ids                                                            []pgtype.UUID
	types, contentTypes, tenants, correlations, causations, actors []string
	schemaVersions, flags                                          []int32
	headers, data                                                  [][]byte
	streams                                                        []string // the stream of each event
	offsets                                                        []int32  // the event's number within its write, from 1
}

func (c *columns) grow(n int) {
	c.ids = make([]pgtype.UUID, 0, n)
	text := make([]string, 7*n)
	for i, column := range []*[]string{&c.types, &c.contentTypes, &c.tenants, &c.correlations, &c.causations, &c.actors, &c.streams} {
		*column = text[i*n : i*n : (i+1)*n]
	}
	c.schemaVersions, c.flags, c.offsets = make([]int32, 0, n), make([]int32, 0, n), make([]int32, 0, n)
	c.headers, c.data = make([][]byte, 0, n), make([][]byte, 0, n)
}

func (c *columns) add(stream string, k int, e eventstore.EventData) error {
	headers, err := protocol.EncodeHeaders(e.Metadata.Headers)
	if err != nil {
		return err
	}
	c.ids = append(c.ids, pgtype.UUID{Bytes: e.ID, Valid: true})
	c.types = append(c.types, e.Type)
	c.contentTypes = append(c.contentTypes, e.ContentType)
	c.tenants = append(c.tenants, e.Metadata.Tenant)
	c.correlations = append(c.correlations, e.Metadata.CorrelationID)
	c.causations = append(c.causations, e.Metadata.CausationID)
	c.actors = append(c.actors, e.Metadata.Actor)
	c.schemaVersions = append(c.schemaVersions, int32(e.SchemaVersion))
	c.flags = append(c.flags, int32(e.Flags))
	c.headers = append(c.headers, pgsql.NotNull(headers))
	c.data = append(c.data, pgsql.NotNull(e.Data))
	c.streams = append(c.streams, stream)
	c.offsets = append(c.offsets, int32(k+1))
	return nil
}

// Event returns a copy of the i-th event that was added, with the fields that are stored.
func (r *Rows) Event(i int) eventstore.EventData {
	c := &r.events
	headers, _ := protocol.DecodeHeaders(c.headers[i]) // add has encoded them
	return eventstore.EventData{
		ID: c.ids[i].Bytes, Type: c.types[i], ContentType: c.contentTypes[i], SchemaVersion: int(c.schemaVersions[i]),
		Flags: eventstore.Flags(c.flags[i]), Data: bytes.Clone(c.data[i]),
		Metadata: eventstore.Metadata{
			Tenant: c.tenants[i], CorrelationID: c.correlations[i], CausationID: c.causations[i], Actor: c.actors[i], Headers: headers,
		},
	}
}

// collapseIfEqual returns only the first value of a column if all values are equal, and the whole column otherwise.
func collapseIfEqual[T comparable](column []T) []T {
	for _, v := range column[1:] {
		if v != column[0] {
			return column
		}
	}
	return column[:1]
}

func collapseBytesIfEqual(column [][]byte) [][]byte {
	for _, v := range column[1:] {
		if !bytes.Equal(v, column[0]) {
			return column
		}
	}
	return column[:1]
}

// appendCompact appends the columns to args. A column whose values are all equal is sent as one value.
func (c *columns) appendCompact(args []any) []any {
	return append(args, c.ids, c.types, collapseIfEqual(c.contentTypes), collapseIfEqual(c.schemaVersions), collapseIfEqual(c.flags), collapseIfEqual(c.tenants),
		collapseIfEqual(c.correlations), collapseIfEqual(c.causations), collapseIfEqual(c.actors), collapseBytesIfEqual(c.headers), c.data)
}

// appendFull appends the columns to args with one value per row.
func (c *columns) appendFull(args []any) []any {
	return append(args, c.ids, c.types, c.contentTypes, c.schemaVersions, c.flags, c.tenants, c.correlations, c.causations, c.actors, c.headers, c.data)
}

// runs lists sequences of adjacent events that a topic receives unchanged. Each sequence becomes one outbox row.
type runs struct {
	streams, topics []string
	first, last     []int32 // offsets within the write, from 1
}

// Topics returns the topics that receive events unchanged, with repeats. The caller must not modify the result.
func (r *Rows) Topics() []string { return r.runs.topics }

// TopicsOf returns the topics that receive the i-th event unchanged.
func (r *Rows) TopicsOf(i int) (topics []string) {
	stream, offset := r.events.streams[i], r.events.offsets[i]
	for run, topic := range r.runs.topics {
		if r.runs.streams[run] == stream && r.runs.first[run] <= offset && offset <= r.runs.last[run] {
			topics = append(topics, topic)
		}
	}
	return topics
}

// maxMappedBytes limits the bytes of one append's mapped messages. A PostgreSQL protocol message must be under 1 GB, and the
// events may take half of that.
const maxMappedBytes = 256 << 20

// route adds the outbox rows for the events of one stream.
func (r *Rows) route(routes []eventstore.Route, id eventstore.StreamID, stream string, events []eventstore.EventData) error {
	for _, route := range routes {
		open := false // the previous event belongs to the last run
		for k, e := range events {
			if !route.Accepts(id, e) {
				open = false
				continue
			}
			switch {
			case route.Map != nil:
				m, err := route.Message(id, e)
				if err != nil {
					return fmt.Errorf("postgres: append: %w", err)
				}
				r.topics = append(r.topics, route.Topic)
				if err := r.mapped.add(stream, k, m); err != nil {
					return err
				}
			case open:
				r.runs.last[len(r.runs.last)-1]++
			default:
				open = true
				r.runs.streams, r.runs.topics = append(r.runs.streams, stream), append(r.runs.topics, route.Topic)
				r.runs.first, r.runs.last = append(r.runs.first, int32(k+1)), append(r.runs.last, int32(k+1))
			}
		}
	}
	return nil
}

// MappedEnvelopes returns the payloads of the mapped messages that contain personal values. The store must encrypt
// them.
func (r *Rows) MappedEnvelopes() (payloads []personal.Payload) {
	for i, data := range r.mapped.data {
		if personal.IsEnvelope(data) {
			payloads = append(payloads, personal.Payload{Data: &r.mapped.data[i], Owner: r.mapped.ids[i].Bytes, Derived: true})
		}
	}
	return payloads
}

// CheckSize rejects an append whose mapped messages are too large.
func (r *Rows) CheckSize() error {
	size := 0
	for _, data := range r.mapped.data {
		size += len(data)
	}
	if size > maxMappedBytes {
		return &eventstore.InvalidError{
			Field: "Config.Routes", Value: fmt.Sprint(size, " bytes"), Reason: "make more than 256 MiB of messages of one append",
			Remedy: "split the work into several appends",
		}
	}
	return nil
}
