// Package browse reads streams, events and traces for the CLI and the console. It never writes and never decrypts.
package browse

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/pg/eventrows"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/safetext"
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
	Payload       json.RawMessage     `json:"payload,omitempty"`
}

// TraceID is the ID of the event's trace. Sagas use an event's own ID if it has no correlation ID.
func (e Event) TraceID() string { return cmp.Or(e.CorrelationID, e.ID.String()) }

// JSON returns the event as one line of printable characters.
func (e Event) JSON() (line []byte, err error) {
	data, err := json.Marshal(e)
	for _, r := range string(data) {
		line = appendRune(line, r)
	}
	return line, err
}

func (r Reader) event(e eventstore.RecordedEvent) Event {
	m := e.Metadata
	event := Event{
		Position: e.Position, Stream: e.Stream.String(), Version: int64(e.Version), ID: e.ID, Type: e.Type,
		SchemaVersion: e.SchemaVersion, ContentType: e.ContentType, RecordedAt: e.RecordedAt,
		Tenant: m.Tenant, Actor: m.Actor, CorrelationID: m.CorrelationID, CausationID: m.CausationID,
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

func (r Reader) queryEvents(ctx context.Context, order, sql string, args ...any) ([]eventstore.RecordedEvent, error) {
	events, err := eventrows.ReadPage(ctx, r.DB, r.Schema, order, sql, append([]any{pgx.QueryExecModeExec}, args...)...)
	return events, wrap("events", err)
}

// collect reads rows whose columns are the fields of T.
func collect[T any](subject string, rows pgx.Rows) ([]T, error) {
	all, err := pgx.CollectRows(rows, pgx.RowToStructByPos[T])
	return all, wrap(subject, err)
}

// logEnd returns the highest committed position.
func (r Reader) logEnd(ctx context.Context) (int64, error) {
	end, err := pgx.CollectOneRow(r.query(ctx, `
SELECT greatest(0, (SELECT max(position) FROM {schema}.events), (SELECT max(first_position) FROM {schema}.outbox))`), pgx.RowTo[int64])
	return end, wrap("the end of the log", err)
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
