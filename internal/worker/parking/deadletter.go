package parking

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// DeadLetter is an unchanged copy of a failed message, with the record of its failures.
type DeadLetter struct {
	ID uuid.UUID
	Key
	Partition int
	Message   eventstore.RecordedEvent
	// State is "retrying" or "parked" while the dead letter is open. After that it is "applied", "discarded",
	// "behind" or "taken over".
	State string
	// Attempts counts all failures. Round counts those since the key was blocked or last redriven.
	Attempts, Round int
	// Errors is the error chain of the last failure, outermost first. FirstErrors is that of the first failure.
	Errors, FirstErrors []string
	// ClosedAt guards [Owner.Reopen], whose caller sets it.
	ClosedAt time.Time
}

// ReadDeadLetter reads the open dead letter of a key. It returns [ErrNotOpen] if there is none.
func ReadDeadLetter(ctx context.Context, q pgsql.DB, o Owner, k Key) (DeadLetter, error) {
	l, err := ScanDeadLetter(q.QueryRow(ctx, o.sql(openDeadLetterSQL), o.Consumer, o.Version, k.Topic, k.PartitionKey))
	switch {
	case errors.Is(err, pgx.ErrNoRows):
		return DeadLetter{}, ErrNotOpen
	case err != nil:
		return DeadLetter{}, fmt.Errorf("parking: read the dead letter of key %q: %w", k.PartitionKey, err)
	}
	return l, nil
}

// DeadLetterColumns is the select list for [ScanDeadLetter]. The table letters must have the alias l.
const DeadLetterColumns = `l.letter, l.topic, l.sequence, l.partition, l.position, l.state, l.attempts, l.round, l.errors, l.first_errors,
       l.id, l.stream_id, l.stream_version, l.type, l.schema_version, l.flags, l.content_type, l.tenant, l.correlation_id,
       l.causation_id, l.actor, l.headers, l.data, l.recorded_at`

// ScanDeadLetter scans one row of [DeadLetterColumns].
func ScanDeadLetter(row pgx.Row) (DeadLetter, error) {
	var l DeadLetter
	var m message
	err := row.Scan(append([]any{
		&l.ID, &l.Topic, &l.PartitionKey, &l.Partition, &m.position, &l.State, &l.Attempts, &l.Round, &l.Errors, &l.FirstErrors,
	}, m.targets()...)...)
	if err != nil {
		return DeadLetter{}, err
	}
	l.Message, err = m.event(l.Partition, l.PartitionKey)
	return l, err
}

// message is the scan target for a stored message: its position and the columns from id to recorded_at.
type message struct {
	eventstore.RecordedEvent // the columns that need no conversion
	position                 int64
	stream                   string
	headers                  []byte
}

func (m *message) targets() []any {
	return []any{
		&m.ID, &m.stream, &m.Version, &m.Type, &m.SchemaVersion, &m.Flags, &m.ContentType, &m.Metadata.Tenant, &m.Metadata.CorrelationID,
		&m.Metadata.CausationID, &m.Metadata.Actor, &m.headers, &m.Data, &m.RecordedAt,
	}
}

func (m *message) event(partition int, key string) (eventstore.RecordedEvent, error) {
	e := m.RecordedEvent
	e.Position = eventstore.PositionAt(m.position)
	e.Partition = partition
	e.PartitionKey = key
	e.RecordedAt = e.RecordedAt.UTC()
	var err error
	if e.Metadata.Headers, err = protocol.DecodeHeaders(m.headers); err != nil {
		return e, fmt.Errorf("headers of the message at position %s: %w", e.Position, err)
	}
	category, id, _ := strings.Cut(m.stream, "-")
	e.Stream = eventstore.StreamID{Category: category, ID: id}
	return e, nil
}

// columnsOf returns the values of a message's columns, from id to recorded_at.
func columnsOf(e eventstore.RecordedEvent) []any {
	return []any{
		e.ID, streamOf(&e), int64(e.Version), e.Type, int32(e.SchemaVersion), int32(e.Flags), e.ContentType, e.Metadata.Tenant,
		e.Metadata.CorrelationID, e.Metadata.CausationID, e.Metadata.Actor, headersOf(e), pgsql.NotNull(e.Data), e.RecordedAt,
	}
}

// streamOf returns the stored stream ID of a message, which is empty if the message is no event.
func streamOf(e *eventstore.RecordedEvent) string {
	if e.Stream == (eventstore.StreamID{}) {
		return ""
	}
	return e.Stream.String()
}

// headersOf encodes the headers of e. They were decoded from the same format, so this cannot fail.
func headersOf(e eventstore.RecordedEvent) []byte {
	h, _ := protocol.EncodeHeaders(e.Metadata.Headers)
	return pgsql.NotNull(h)
}

// openDeadLetterSQL uses a range and an ORDER BY that only the index of open dead letters satisfies, to force that index.
const openDeadLetterSQL = `
SELECT ` + DeadLetterColumns + `
  FROM (SELECT * FROM {schema}.letters x
         WHERE x.consumer = $1 AND x.version = $2 AND x.topic = $3 AND x.sequence >= $4 AND x.state IN ('retrying', 'parked')
         ORDER BY x.sequence, x.position LIMIT 1) l
 WHERE l.sequence = $4`
