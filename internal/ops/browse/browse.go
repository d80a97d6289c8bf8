// Package browse reads streams, events and traces for the CLI and the console. It never writes and never decrypts.
package browse

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
)

// Reader reads one store, with one connection at a time.
type Reader struct {
	DB     pgsql.DB
	Schema string
	// HidePayloads omits the payloads and headers of events.
	HidePayloads bool
}

// Event is a stored event, before upcasting.
type Event struct {
	Position      eventstore.Position `json:"position"`
	Stream        string              `json:"stream"`
	Version       int64               `json:"version"`
	ID            uuid.UUID           `json:"id"`
	Type          string              `json:"type"`
	SchemaVersion int                 `json:"schema_version"`
	ContentType   string              `json:"content_type"`
	RecordedAt    time.Time           `json:"recorded_at"`
	Tenant        string              `json:"tenant,omitempty"`
	Actor         string              `json:"actor,omitempty"`
	CorrelationID string              `json:"correlation_id,omitempty"`
	CausationID   string              `json:"causation_id,omitempty"`
	Headers       map[string]string   `json:"headers,omitempty"`
	Tags          []Tag               `json:"tags,omitempty"` // only in lists, not in a tail or a trace
	Payload       json.RawMessage     `json:"payload,omitempty"`
	// Owner is Tenant in a store with tenants. It is empty where Tenant is only metadata.
	Owner string `json:"-"`
}

// TraceID is the ID of the event's trace. Sagas use an event's own ID if it has no correlation ID.
func (e Event) TraceID() string { return cmp.Or(e.CorrelationID, e.ID.String()) }

func (r Reader) event(e eventstore.RecordedEvent) Event {
	m := e.Metadata
	event := Event{
		Position: e.Position, Stream: e.Stream.String(), Version: int64(e.Version), ID: e.ID, Type: e.Type,
		SchemaVersion: e.SchemaVersion, ContentType: e.ContentType, RecordedAt: e.RecordedAt,
		Tenant: m.Tenant, Owner: tenancy.Of(&e.EventData), Actor: m.Actor, CorrelationID: m.CorrelationID, CausationID: m.CausationID,
	}
	if !r.HidePayloads {
		event.Headers, event.Payload = m.Headers, PayloadJSON(e.ContentType, e.Data)
	}
	return event
}

// query plans each statement with its arguments, which prefix searches and partition pruning need. An error is reported
// by the returned rows.
func (r Reader) query(ctx context.Context, sql string, args ...any) pgx.Rows {
	rows, _ := r.DB.Query(ctx, pgsql.Expand(sql, r.Schema), append([]any{pgx.QueryExecModeExec}, args...)...)
	return rows
}

// log plans each statement with its arguments, like query.
func (r Reader) log() eventlog.Reader {
	return eventlog.Reader{DB: r.DB, Schema: r.Schema, Mode: pgx.QueryExecModeExec}
}

// describeMissing returns a warning if a table partition with positions in [from, through] is missing. The other events
// stay readable, because an operator may need them to investigate. An older schema or a role may lack the check.
func (r Reader) describeMissing(ctx context.Context, from, through int64) (string, error) {
	err := eventlog.RequireHistory(ctx, r.DB, r.Schema, from-1, through)
	if missing, ok := errors.AsType[*eventstore.HistoryError](err); ok {
		return fmt.Sprintf("Events may be missing, because %s: %s.", missing.Reason, missing.Remedy), nil
	}
	if pgsql.Is(err, "42883", pgsql.InsufficientPrivilege) { // undefined_function
		return "", nil
	}
	return "", wrap("the table partitions", err)
}

// collect reads rows whose columns are the fields of T.
func collect[T any](subject string, rows pgx.Rows) ([]T, error) {
	all, err := pgx.CollectRows(rows, pgx.RowToStructByPos[T])
	return all, wrap(subject, err)
}

func wrap(subject string, err error) error {
	if err != nil {
		return fmt.Errorf("read %s: %w", subject, err)
	}
	return nil
}

func invalid(field string, value any, reason, remedy string) error {
	return &eventstore.InvalidError{Field: field, Value: fmt.Sprint(value), Reason: reason, Remedy: remedy}
}

func checkText(field, text string) error {
	if !safetext.Valid(text) {
		return invalid(field, text, "has a zero byte or invalid UTF-8", "remove those bytes")
	}
	return nil
}

// SagaData is the part of a saga instance that its explanation omits.
type SagaData struct {
	State json.RawMessage // nil with HidePayloads
	// Streams holds the stream of the start event, and the existing streams that its latest 100 commands address.
	Streams []string
}

// SagaData reads one run of an instance. The result is zero if there is none.
func (r Reader) SagaData(ctx context.Context, saga, key string, run int) (d SagaData, err error) {
	var codec string
	var state []byte
	_, err = pgx.ForEachRow(r.query(ctx, `
SELECT s.content_type, s.data, ARRAY(
         SELECT t.stream_id FROM {schema}.streams t WHERE t.stream_id = ANY (ARRAY(
           SELECT `+eventlog.AtSQL("e.stream_id", "s.began")+`
           UNION ALL
           (SELECT CASE WHEN `+tenantsql.HasTenantsSQL+` THEN `+tenantsql.KeySQL("s.tenant", "c.target")+` ELSE c.target END COLLATE "C"
              FROM {schema}.saga_commands c WHERE c.saga = $1 AND c.key = $2 AND c.run = $3 ORDER BY c.sent_at DESC LIMIT 100)))
          ORDER BY 1)
  FROM {schema}.sagas s WHERE s.saga = $1 AND s.key = $2 AND s.run = $3`, saga, key, run), []any{&codec, &state, &d.Streams}, func() error {
		if !r.HidePayloads {
			d.State = PayloadJSON(codec, state)
		}
		return nil
	})
	return d, wrap("the saga's state", err)
}
