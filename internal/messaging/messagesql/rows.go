// Package messagesql validates messages that are not events, and holds the statement that inserts them into the outbox.
package messagesql

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"strconv"
	"strings"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

const (
	maxKey      = 512
	maxMessages = 10_000
	maxTotal    = 512 << 20 // payload bytes of one call; PostgreSQL limits a protocol message to 1 GB
)

// Message has the fields of outbox.Message.
type Message struct {
	Topic         string
	Key           string
	ID            uuid.UUID
	Type          string
	SchemaVersion int
	ContentType   string
	Data          []byte
	Metadata      eventstore.Metadata
	Flags         eventstore.Flags
}

// Row is a valid message with its defaults. It no longer depends on the sender's context, so the rows of several senders
// can share a statement.
type Row struct {
	eventstore.EventData
	topic   string
	key     string
	headers []byte
	// accepted means that a worker continues work which the store has already accepted.
	accepted bool
}

// Prepare applies defaults to messages and validates them.
func Prepare(ctx context.Context, messages ...Message) ([]Row, error) {
	if len(messages) > maxMessages {
		return nil, &eventstore.InvalidError{
			Field: "messages", Value: strconv.Itoa(len(messages)), Reason: "are more than 10000", Remedy: "call Enqueue several times",
		}
	}
	rows := make([]Row, len(messages))
	total := 0
	for i, m := range messages {
		total += len(m.Data)
		if total > maxTotal {
			return nil, &eventstore.InvalidError{
				Field: "messages", Value: strconv.Itoa(total) + " bytes", Reason: "have more than 512 MiB of payloads", Remedy: "call Enqueue several times",
			}
		}
		e, err := m.complete(ctx)
		if err != nil {
			return nil, asMessageError(i, err)
		}
		headers, err := protocol.EncodeHeaders(e.Metadata.Headers)
		if err != nil {
			return nil, err
		}
		tenant := e.Metadata.Tenant
		// A new command is never exempt, because a tenant that is moving would lose it.
		accepted := tenancy.IsBatch(ctx) || tenant != "" && tenancy.IsWorker(ctx, tenant) && m.Topic != "commands"
		rows[i] = Row{EventData: e, topic: m.Topic, key: m.Key, headers: headers, accepted: accepted}
	}
	return rows, nil
}

// Size returns the bytes of the payload and the headers.
func (r *Row) Size() int { return len(r.Data) + len(r.headers) }

// Envelopes returns the payloads that contain personal values, which must be encrypted before they are stored.
func Envelopes(rows []Row) (payloads []personal.Payload) {
	for i := range rows {
		if r := &rows[i]; personal.IsEnvelope(r.Data) {
			payloads = append(payloads, personal.Payload{Data: &r.Data, Owner: r.ID, Tenant: r.Metadata.Tenant})
		}
	}
	return payloads
}

// Args returns the 17 arguments of [InsertSQL]: one array for each field of the rows.
func Args(rows []Row) []any {
	return []any{
		column(rows, func(r *Row) string { return r.topic }),
		column(rows, func(r *Row) string { return r.key }),
		// IDs and hashes are strings, because pgx can send those in every query execution mode.
		column(rows, func(r *Row) string { return r.ID.String() }),
		column(rows, func(r *Row) string { return r.Type }),
		column(rows, func(r *Row) int32 { return int32(r.SchemaVersion) }),
		column(rows, func(r *Row) string { return r.ContentType }),
		column(rows, func(r *Row) int32 { return int32(r.Flags) }),
		column(rows, func(r *Row) string { return r.Metadata.Tenant }),
		column(rows, func(r *Row) string { return r.Metadata.CorrelationID }),
		column(rows, func(r *Row) string { return r.Metadata.CausationID }),
		column(rows, func(r *Row) string { return r.Metadata.Actor }),
		column(rows, func(r *Row) []byte { return pgsql.NotNull(r.headers) }),
		// An outbox row with NULL data stands for events in the log.
		column(rows, func(r *Row) []byte { return pgsql.NotNull(r.Data) }),
		column(rows, func(r *Row) string { return keyHash(r.key) }),
		// Only a store with tenants uses the rest, and only the database knows whether it is one.
		column(rows, (*Row).tenantKey),
		column(rows, (*Row).tenantHash),
		column(rows, func(r *Row) bool { return r.accepted }),
	}
}

func column[T any](rows []Row, field func(*Row) T) []T {
	values := make([]T, len(rows))
	for i := range rows {
		values[i] = field(&rows[i])
	}
	return values
}

func (r *Row) tenantKey() string {
	if r.Metadata.Tenant == "" {
		return ""
	}
	return tenancy.Key(r.Metadata.Tenant, r.key)
}

func (r *Row) tenantHash() string {
	if r.Metadata.Tenant == "" {
		return ""
	}
	return keyHash(r.tenantKey())
}

// keyHash returns the hash of [protocol.PartitionOf] in decimal. The SQL function partition_of would compute it byte by
// byte in PL/pgSQL.
func keyHash(key string) string {
	h := fnv.New64a()
	h.Write([]byte(key))
	return strconv.FormatUint(h.Sum64(), 10)
}

// complete validates m and returns it as an event with defaults applied.
func (m Message) complete(ctx context.Context) (eventstore.EventData, error) {
	if err := (eventstore.Route{Topic: m.Topic}).Validate(); err != nil {
		return eventstore.EventData{}, err
	}
	switch {
	case m.Key == "":
		return eventstore.EventData{}, &eventstore.InvalidError{
			Field: "Key", Reason: "is empty", Remedy: "set a partition key, such as a stream ID or the recipient",
		}
	case len(m.Key) > maxKey:
		return eventstore.EventData{}, &eventstore.InvalidError{
			Field: "Key", Value: m.Key, Reason: fmt.Sprintf("has %d bytes, more than %d", len(m.Key), maxKey), Remedy: "use a hash of the long key",
		}
	}
	// Wrap the message in a write to a dummy stream, so that the event store's validation can be reused.
	w := eventstore.To(eventstore.NewStreamID("outbox", "message"), eventstore.AnyVersion, eventstore.EventData{
		ID: m.ID, Type: m.Type, SchemaVersion: m.SchemaVersion, ContentType: m.ContentType, Data: m.Data, Metadata: m.Metadata, Flags: m.Flags,
	})
	w.PartitionKey = m.Key
	prepared, _, err := eventstore.Prepare(ctx, []eventstore.Write{w})
	if err != nil {
		return eventstore.EventData{}, err
	}
	return prepared[0].Events[0], nil
}

// asMessageError rewrites a validation error of the event store to name message i and the field of Message.
func asMessageError(i int, err error) error {
	var invalid *eventstore.InvalidError
	if !errors.As(err, &invalid) || strings.HasPrefix(invalid.Field, "context") {
		return err
	}
	fault := *invalid
	switch field := strings.TrimPrefix(fault.Field, "event."); field {
	case "Route.Topic":
		fault.Field = "Topic"
	case "PartitionKey":
		fault.Field = "Key"
	default:
		fault.Field = field
	}
	fault.Field = "messages[" + strconv.Itoa(i) + "]." + fault.Field
	fault.Remedy = strings.ReplaceAll(fault.Remedy, "the event", "the message")
	return &fault
}
