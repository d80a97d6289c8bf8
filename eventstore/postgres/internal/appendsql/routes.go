package appendsql

import (
	"fmt"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/privacy/personal"
)

// runs are sequences of adjacent events that a topic receives unchanged. Each becomes one outbox row.
type runs struct {
	streams, topics []string
	first, last     []int32 // offsets within the write, from 1
}

// maxMapped limits the bytes of one append's mapped messages. A PostgreSQL protocol message must be under 1 GB, and the
// events may take half of that.
const maxMapped = 256 << 20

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

// MappedEnvelopes returns the mapped messages with personal values, for the store to encrypt.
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
	if size > maxMapped {
		return &eventstore.InvalidError{
			Field: "Config.Routes", Value: fmt.Sprint(size, " bytes"), Reason: "make more than 256 MiB of messages of one append",
			Remedy: "split the work into several appends",
		}
	}
	return nil
}
