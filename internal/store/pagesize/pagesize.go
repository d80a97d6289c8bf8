// Package pagesize limits pages, batches and buffers by bytes.
//
// A page ends with the event that reaches the limit. It therefore holds at least one event, and exceeds the limit by less
// than one event. Payloads and headers count; the other fields have small fixed limits.
package pagesize

import (
	"fmt"

	"github.com/daybook-go/daybook/eventstore"
)

const (
	// Bytes is the limit of a page or batch.
	Bytes = 4 << 20
	// BufferBytes is the limit of a buffer between a broker and its consumers.
	BufferBytes = 4 * Bytes
)

// Of returns the size of an event's payload and headers. It is never less than their stored size, so a page that [SQL]
// has cut short adds up to at least the limit.
func Of(e *eventstore.RecordedEvent) int {
	const prefix = 5 // the longest length prefix of a msgpack map or string
	size := len(e.Data)
	for name, value := range e.Metadata.Headers {
		size += len(name) + len(value) + 3*prefix
	}
	return size
}

// Full reports whether events reach the count limit or [Bytes].
func Full(events []eventstore.RecordedEvent, limit int) bool {
	size := 0
	for i := range events {
		size += Of(&events[i])
	}
	return len(events) >= limit || size >= Bytes
}

// FullOutbox is [Full] for outbox messages.
func FullOutbox(messages []eventstore.OutboxMessage, limit int) bool {
	size := 0
	for i := range messages {
		size += Of(&messages[i].RecordedEvent)
	}
	return len(messages) >= limit || size >= Bytes
}

// EventSize is the stored size of row e in SQL. octet_length reads only the length of a TOASTed bytea, not its content.
const EventSize = `octet_length(e.data) + octet_length(e.headers)`

// SQL returns a query for the columns of the first rows of query, up to the row whose size reaches limit. query must have
// its own LIMIT and be sorted by the unique column order. Its rows have the alias e. limit is a number or an SQL expression.
func SQL[L int | string](columns, query, order, size string, limit L) string {
	return fmt.Sprintf(`
SELECT %[1]s FROM (
  SELECT e.*, sum(%[4]s) OVER (ORDER BY e.%[3]s ROWS UNBOUNDED PRECEDING) - (%[4]s) AS bytes_before FROM (%[2]s) e) e
 WHERE e.bytes_before < %[5]v ORDER BY e.%[3]s`, columns, query, order, size, limit)
}
