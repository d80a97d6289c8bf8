// Package transfer exports a store's events as JSON Lines, and imports such files. docs/format.md defines the format.
//
// Both directions use bounded memory. An import stages the whole input in a temporary table and checks it there, so a
// bad line stores nothing. Encrypted payloads and wrapped keys are copied as they are: this package never decrypts.
package transfer

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore/privacy/erasure"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/pgstore"
)

const (
	formatVersion = 1
	maxLine       = 96 << 20 // fits the largest payload in base64
	maxNesting    = 10_000   // the limit of encoding/json
	maxPreview    = 1 << 20  // the largest payload that is written in both forms
	maxInspected  = 4 << 20  // the largest payload that is decoded whole, which can take fifty times its size
	maxField      = 8 << 20  // fits the largest headers, with every character escaped
	pageSize      = 5000
	jsonType      = "application/json"
)

// Database is the store that an export reads or an import writes.
type Database struct {
	Pool   *pgxpool.Pool
	Store  *pgstore.Store
	Schema string
	// Tenant, if set, limits an export to one tenant. An import gives it the events that have none.
	Tenant string
	// Progress is called with the current phase and the share of it that is done. total is 0 if it is unknown.
	Progress func(phase string, done, total int64)
}

func (d Database) sql(text string) string { return pgsql.Expand(text, d.Schema) }

// event is the line of an event. Zero values are omitted, and an import fills them in.
type event struct {
	Stream        string            `json:"stream"`
	Version       int64             `json:"version"`
	ID            uuid.UUID         `json:"id"`
	Type          string            `json:"type"`
	SchemaVersion int               `json:"schema_version"`
	RecordedAt    time.Time         `json:"recorded_at"`
	Position      int64             `json:"position"`
	PartitionKey  string            `json:"partition_key,omitempty"`
	Tenant        string            `json:"tenant,omitempty"`
	CorrelationID string            `json:"correlation_id,omitempty"`
	CausationID   string            `json:"causation_id,omitempty"`
	Actor         string            `json:"actor,omitempty"`
	Headers       map[string]string `json:"headers,omitempty"`
	Flags         int32             `json:"flags,omitempty"`
	Closes        bool              `json:"closes,omitempty"`
	StartsPeriod  bool              `json:"starts_period,omitempty"`
	Imported      bool              `json:"imported,omitempty"` // the source had imported the event too
	ContentType   string            `json:"content_type"`
	Base64        []byte            `json:"data_base64,omitzero"`
	Data          json.RawMessage   `json:"-"` // encoding/json would reformat it
}

// record is a line that is not an event. Exactly one field is set.
type record struct {
	Header  *header          `json:"daybook_export,omitempty"`
	Keyring *wrappedRoot     `json:"keyring,omitempty"`
	Key     *wrappedKey      `json:"subject_key,omitempty"`
	Erasure *erasure.Request `json:"erasure,omitempty"`
	State   *tenantState     `json:"tenant_state,omitempty"`
	End     *trailer         `json:"end,omitempty"`
}

type header struct {
	Format int       `json:"format"`
	Epoch  uuid.UUID `json:"epoch"`
	// Lifecycle means that the events have Closes, StartsPeriod and Imported where those apply. Earlier releases omit it.
	Lifecycle bool `json:"lifecycle,omitempty"`
	// Tenants means that the store has tenants. Tenant is set if the file has only that one.
	Tenants bool   `json:"tenants,omitempty"`
	Tenant  string `json:"tenant,omitempty"`
}

type wrappedRoot struct {
	ID      uuid.UUID `json:"id"`
	Wrapped []byte    `json:"wrapped"`
}

type wrappedKey struct {
	Subject string `json:"subject"`
	Wrapped []byte `json:"wrapped"`
}

type trailer struct {
	Counts
	// Releases has the fingerprints of the event types with which applications have started. Earlier releases omit it.
	Releases []string `json:"releases"`
}

// Counts has the number of lines of each kind in a file.
type Counts struct {
	Events   int64 `json:"events"`
	Keys     int64 `json:"keys"`
	Erasures int64 `json:"erasures"`
	Tenants  int64 `json:"tenants,omitempty"`
}

func (c Counts) describe() string {
	if c.Tenants > 0 {
		return fmt.Sprintf("%d events, %d keys, %d erasures and %d tenants", c.Events, c.Keys, c.Erasures, c.Tenants)
	}
	return fmt.Sprintf("%d events, %d keys and %d erasures", c.Events, c.Keys, c.Erasures)
}

func isJSON(contentType string) bool {
	name, _, _ := strings.Cut(strings.ToLower(contentType), ";")
	return name == jsonType || strings.HasSuffix(name, "+json")
}

// encodeEvent returns the line of e. A JSON payload is embedded byte for byte if a line can hold it that way.
func encodeEvent(e exportedEvent) ([]byte, error) {
	m := e.Metadata
	line := event{
		Stream: e.Stream.String(), Version: int64(e.Version), ID: e.ID, Type: e.Type, SchemaVersion: e.SchemaVersion,
		RecordedAt: e.RecordedAt, Position: e.Position.Ordinal(), Tenant: m.Tenant, CorrelationID: m.CorrelationID,
		CausationID: m.CausationID, Actor: m.Actor, Headers: m.Headers, Flags: int32(e.Flags), ContentType: e.ContentType,
		Base64: pgsql.NotNull(e.Data), Closes: e.state.closedAt == e.Version, StartsPeriod: e.state.periodAt == e.Version, Imported: e.imported,
	}
	if e.PartitionKey != line.Stream {
		line.PartitionKey = e.PartitionKey
	}
	switch {
	case !isJSON(e.ContentType) || !utf8.Valid(e.Data) || !json.Valid(e.Data):
	case len(e.Data) >= 2*maxNesting && !json.Valid(fmt.Appendf(nil, "[%s]", e.Data)): // the line would add a level too many
	case !bytes.ContainsAny(e.Data, "\r\n") && len(bytes.TrimSpace(e.Data)) == len(e.Data):
		line.Data, line.Base64 = e.Data, nil
	case len(e.Data) <= maxPreview:
		line.Data = compact(e.Data)
	}
	text, err := json.Marshal(line)
	if err != nil {
		return nil, err
	}
	if line.Data != nil {
		text = fmt.Appendf(text[:len(text)-1], `,"data":%s}`, []byte(line.Data))
	}
	if len(text) >= maxLine {
		return nil, fmt.Errorf("its line has %d bytes, more than 96 MiB: copy this store with pg_dump", len(text))
	}
	return append(text, '\n'), nil
}

// compact returns data without insignificant white space, or nil if it is not JSON.
func compact(data []byte) []byte {
	var b bytes.Buffer
	if json.Compact(&b, data) != nil {
		return nil
	}
	return b.Bytes()
}
