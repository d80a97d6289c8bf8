package outbox

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"strconv"
	"strings"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/ctxvalue/replay"
	"github.com/daybook-go/daybook/internal/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/pg/tenantsql"
	"github.com/daybook-go/daybook/internal/privacy/keyring"
	"github.com/daybook-go/daybook/internal/privacy/personal"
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

// DefaultSchema is the PostgreSQL schema of a store that configures none.
const DefaultSchema Schema = "daybook"

// Schema names the PostgreSQL schema of a store. The zero value means [DefaultSchema].
type Schema string

// Enqueue writes messages to the outbox in [DefaultSchema] as part of tx. See [Schema.Enqueue].
func Enqueue(ctx context.Context, tx pgx.Tx, messages ...Message) error {
	return DefaultSchema.Enqueue(ctx, tx, messages...)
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
	cols, err := prepare(service.TelemetryOf(ctx, tx, string(s)).Inject(ctx), messages)
	if invalid, ok := errors.AsType[*eventstore.InvalidError](err); ok {
		return &enqueueError{invalid}
	} else if err != nil {
		return fmt.Errorf("outbox: enqueue: %w", err)
	}
	if s == "" {
		s = DefaultSchema
	}
	if strings.IndexByte(string(s), 0) >= 0 {
		return &enqueueError{&eventstore.InvalidError{
			Field: "Schema", Value: string(s), Reason: "contains a zero byte", Remedy: "name the schema of the store",
		}}
	}
	if replay.ActiveIn(ctx, tx) {
		return nil
	}
	if err := new(keyring.Finder).Seal(ctx, tx, string(s), cols.envelopes()...); err != nil {
		return fmt.Errorf("outbox: enqueue: %w", err)
	}
	sql := pgsql.Expand(enqueueSQL, string(s))
	args := []any{cols.topics, cols.keys, cols.ids, cols.types, cols.schemaVersions, cols.contentTypes, cols.flags,
		cols.tenants, cols.correlations, cols.causations, cols.actors, cols.headers, cols.data, cols.keyHashes,
		cols.tenantKeys, cols.tenantHashes, cols.accepted}
	if c, ok := tx.(*pgsql.Committing); ok {
		c.Last.Queue(sql, args...).Fn = func(results pgx.BatchResults) error { return s.insertError(results.Exec()) }
		return nil
	}
	return s.insertError(tx.Exec(ctx, sql, args...))
}

func (s Schema) insertError(_ pgconn.CommandTag, err error) error {
	if err != nil {
		return fmt.Errorf("outbox: enqueue in schema %q: %w", string(s), addRemedy(tenantsql.Explain(err)))
	}
	return nil
}

// columns holds the arguments of enqueueSQL: one array for each field of the messages.
type columns struct {
	topics, keys, types, contentTypes, tenants, correlations, causations, actors []string
	// ids and keyHashes are strings, because pgx can send those in every query execution mode.
	ids, keyHashes        []string
	schemaVersions, flags []int32
	headers, data         [][]byte
	// Only a store with tenants uses these. They end with the last message that names a tenant. accepted means that a
	// worker continues work which the store has already accepted.
	tenantKeys, tenantHashes []string
	accepted                 []bool
}

// envelopes returns the payloads that contain personal values, which must be encrypted before they are stored.
func (c columns) envelopes() (payloads []personal.Payload) {
	for i, data := range c.data {
		if personal.IsEnvelope(data) {
			payloads = append(payloads, personal.Payload{Data: &c.data[i], Owner: uuid.MustParse(c.ids[i]), Tenant: c.tenants[i]})
		}
	}
	return payloads
}

const (
	maxKey      = 512
	maxMessages = 10_000
	maxTotal    = 512 << 20 // payload bytes of one call; PostgreSQL limits a protocol message to 1 GB
)

// prepare applies defaults to messages, validates them and converts them to columns.
func prepare(ctx context.Context, messages []Message) (columns, error) {
	if len(messages) > maxMessages {
		return columns{}, &eventstore.InvalidError{
			Field: "messages", Value: strconv.Itoa(len(messages)), Reason: "are more than 10000", Remedy: "call Enqueue several times",
		}
	}
	var r columns
	total := 0
	for i, m := range messages {
		if total += len(m.Data); total > maxTotal {
			return columns{}, &eventstore.InvalidError{
				Field: "messages", Value: strconv.Itoa(total) + " bytes", Reason: "have more than 512 MiB of payloads", Remedy: "call Enqueue several times",
			}
		}
		e, err := m.complete(ctx)
		if err != nil {
			return columns{}, asMessageError(i, err)
		}
		headers, err := eventstore.EncodeHeaders(e.Metadata.Headers)
		if err != nil {
			return columns{}, err
		}
		r.topics, r.keys, r.ids = append(r.topics, m.Topic), append(r.keys, m.Key), append(r.ids, e.ID.String())
		r.keyHashes = append(r.keyHashes, keyHash(m.Key))
		if tenant := e.Metadata.Tenant; tenant != "" || tenancy.IsBatch(ctx) {
			r.addTenant(ctx, i, m, tenant)
		}
		r.types, r.contentTypes = append(r.types, e.Type), append(r.contentTypes, e.ContentType)
		r.schemaVersions, r.flags = append(r.schemaVersions, int32(e.SchemaVersion)), append(r.flags, int32(e.Flags))
		r.tenants, r.actors = append(r.tenants, e.Metadata.Tenant), append(r.actors, e.Metadata.Actor)
		r.correlations, r.causations = append(r.correlations, e.Metadata.CorrelationID), append(r.causations, e.Metadata.CausationID)
		// data must not be NULL: an outbox row with NULL data stands for events in the log.
		r.headers, r.data = append(r.headers, pgsql.NotNull(headers)), append(r.data, pgsql.NotNull(e.Data))
	}
	return r, nil
}

// addTenant sets the columns of message i for a store with tenants. Only the database knows whether it is one.
func (c *columns) addTenant(ctx context.Context, i int, m Message, tenant string) {
	key, gap := tenancy.Key(tenant, m.Key), make([]string, i-len(c.accepted))
	c.tenantKeys, c.tenantHashes = append(append(c.tenantKeys, gap...), key), append(append(c.tenantHashes, gap...), keyHash(key))
	// A new command is never exempt, because a tenant that is moving would lose it.
	c.accepted = append(append(c.accepted, make([]bool, len(gap))...), tenancy.IsBatch(ctx) || tenancy.IsWorker(ctx, tenant) && m.Topic != "commands")
}

// keyHash returns the hash of [eventstore.PartitionOf] in decimal. The SQL function partition_of would compute it byte by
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
	prepared, _, err := eventstore.PreparePersonal(ctx, []eventstore.Write{w}, personal.Protected{})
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

// addRemedy explains the PostgreSQL errors whose own text does not help the caller.
func addRemedy(err error) error {
	switch pg, _ := errors.AsType[*pgconn.PgError](err); {
	case pgsql.IsContention(err):
		return fmt.Errorf("%w: %w", eventstore.ErrBusy, err)
	case pgsql.IsMissing(err):
		return fmt.Errorf("no store here: migrate it, or name its schema with outbox.Schema: %w", err)
	case pgsql.Is(err, "23514") && pg.ConstraintName == "": // no table partition covers the position
		return fmt.Errorf("no range for the next position: keep Run of a store running, and run the transaction again: %w", err)
	}
	return err
}

// enqueueSQL first makes the commit synchronous, so that a message is as durable as an event. Doing that in the same
// statement saves a round trip. nextval is called row by row, in array order.
const enqueueSQL = `
WITH safe AS MATERIALIZED (
  SELECT set_config('synchronous_commit',
                    CASE current_setting('synchronous_commit') WHEN 'off' THEN 'on' ELSE current_setting('synchronous_commit') END, true) AS commit,
         s.partitions, s.tenants FROM {schema}.store s)
INSERT INTO {schema}.outbox (first_position, last_position, partition, topic, key, id, type, schema_version, content_type, flags,
                             tenant, correlation_id, causation_id, actor, headers, data)
SELECT m.position, m.position, (CASE WHEN m.owned THEN m.tenant_hash ELSE m.key_hash END)::numeric % m.partitions, m.topic,
       CASE WHEN m.owned THEN m.tenant_key ELSE m.key END, m.id::uuid, m.type, m.schema_version, m.content_type,
       CASE WHEN m.owned THEN m.flags & ~(1 << 25) | (1 << 24) ELSE m.flags END,
       m.tenant, m.correlation_id, m.causation_id, m.actor, m.headers, m.data
  FROM (SELECT nextval('{schema}.log_position') AS position, safe.partitions, safe.tenants AND u.tenant <> '' AS owned, u.*
          FROM safe,
               unnest($1::text[], $2::text[], $3::text[], $4::text[], $5::int[], $6::text[], $7::int[],
                      $8::text[], $9::text[], $10::text[], $11::text[], $12::bytea[], $13::bytea[], $14::text[], $15::text[], $16::text[], $17::boolean[])
               AS u(topic, key, id, type, schema_version, content_type, flags, tenant, correlation_id, causation_id, actor, headers, data, key_hash,
                    tenant_key, tenant_hash, accepted)
         WHERE CASE WHEN safe.tenants THEN {schema}.admit_message(u.tenant, u.accepted IS TRUE) ELSE true END
        OFFSET 0) AS m`
