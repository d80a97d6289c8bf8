package outbox

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/replay"
	"github.com/daybook-go/daybook/internal/messaging/messagesql"
	"github.com/daybook-go/daybook/internal/privacy/keyring"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// Message is a message for [Enqueue] that is not an event, such as a command or a notification. Topic, Key and Type are
// required. The other fields have the same defaults as those of an event.
type Message struct {
	// Topic is the destination: 1 to 200 bytes of UTF-8 without control characters.
	Topic string
	// Key is the partition key, 1 to 512 bytes. Messages and events with the same key are published in position order.
	// Use a stream ID to publish the message after that stream's earlier events.
	Key string
	// ID must be unique, because receivers may treat two messages with the same ID as duplicates. Default: a version 7
	// UUID (RFC 9562).
	ID uuid.UUID
	// Type is the wire name, such as "mail.send".
	Type string
	// SchemaVersion is the version of the payload's shape, from 1. Default: 1.
	SchemaVersion int
	// ContentType is the media type of Data. Default: application/octet-stream.
	ContentType string
	// Data is the payload, at most 64 MiB; it may be empty.
	Data []byte
	// Metadata is merged with the metadata of the context ([eventstore.WithMetadata]). Values set here take precedence.
	Metadata eventstore.Metadata
	// Flags are stored as they are; see [eventstore.Flags].
	Flags eventstore.Flags
}

// Schema names the PostgreSQL schema of a store. The zero value means "daybook".
type Schema string

// Enqueue writes messages to the outbox in the schema "daybook" as part of tx. See [Schema.Enqueue].
func Enqueue(ctx context.Context, tx pgx.Tx, messages ...Message) error {
	return Schema("").Enqueue(ctx, tx, messages...)
}

// Enqueue writes messages to the outbox in schema s as part of tx, in order and in one round trip. The messages are
// published if and only if the caller commits tx. Rolling back to a savepoint discards the messages enqueued after it.
// Without messages, Enqueue does nothing.
//
// Call Enqueue just before the commit: like an append, it holds back the safe head of the log until tx ends. The relay
// finds the messages at its next poll, within a second. To publish them at once, call the store's Wake method after the
// commit.
//
// If synchronous_commit is off, Enqueue turns it on for tx, so that the database cannot lose a published message. It
// changes no other setting.
//
// In a store with tenants, each message needs a tenant that the store serves, usually that of ctx. Its Key is stored
// with the tenant, as that of an event is.
//
// Invalid input returns an [*eventstore.InvalidError] before any statement is sent, and tx remains usable. After any
// other error tx is aborted. If that error is [eventstore.ErrBusy], the whole transaction may be retried.
func (s Schema) Enqueue(ctx context.Context, tx pgx.Tx, messages ...Message) error {
	if len(messages) == 0 {
		return nil
	}
	if tx == nil {
		return &enqueueError{&eventstore.InvalidError{
			Field: "tx", Value: "nil", Reason: "is no transaction", Remedy: "pass the transaction that the messages belong to",
		}}
	}
	converted := make([]messagesql.Message, len(messages))
	for i, m := range messages {
		converted[i] = messagesql.Message(m)
	}
	rows, err := messagesql.Prepare(service.TelemetryOf(ctx, tx, string(s)).Inject(ctx), converted...)
	if invalid, ok := errors.AsType[*eventstore.InvalidError](err); ok {
		return &enqueueError{invalid}
	} else if err != nil {
		return fmt.Errorf("outbox: enqueue: %w", err)
	}
	if s == "" {
		s = pgsql.DefaultSchema
	}
	if strings.IndexByte(string(s), 0) >= 0 {
		return &enqueueError{&eventstore.InvalidError{
			Field: "Schema", Value: string(s), Reason: "contains a zero byte", Remedy: "name the schema of the store",
		}}
	}
	if replay.ActiveIn(ctx, tx) {
		return nil
	}
	if err := new(keyring.Finder).Seal(ctx, tx, string(s), messagesql.Envelopes(rows)...); err != nil {
		return fmt.Errorf("outbox: enqueue: %w", err)
	}
	sql := pgsql.Expand(enqueueSQL, string(s))
	args := messagesql.Args(rows)
	if c, ok := tx.(*pgsql.Committing); ok {
		c.Last.Queue(sql, args...).Fn = func(results pgx.BatchResults) error { return s.insertError(results.Exec()) }
		return nil
	}
	return s.insertError(tx.Exec(ctx, sql, args...))
}

func (s Schema) insertError(_ pgconn.CommandTag, err error) error {
	return messagesql.Explain(string(s), err)
}

var enqueueSQL = "WITH " + messagesql.SafeSQL + messagesql.InsertSQL("")
