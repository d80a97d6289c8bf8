package eventtable

import (
	"cmp"
	"encoding/json"
	"errors"
	"math/big"
	"strconv"
	"strings"
	"time"

	"github.com/daybook-go/daybook/eventstore"
)

// LineColumns declares the members of a line in the syntax of DuckDB.
const LineColumns = `{
  "position": 'BIGINT', "part": 'INTEGER', "id": 'UUID', "stream_id": 'VARCHAR', "category": 'VARCHAR',
  "aggregate_id": 'VARCHAR', "version": 'BIGINT', "type": 'VARCHAR', "recorded_at": 'TIMESTAMPTZ', "tenant": 'VARCHAR',
  "correlation_id": 'VARCHAR', "causation_id": 'VARCHAR', "payload": 'JSON', "omitted": 'VARCHAR'}`

// Lines renders the rows of an event table as JSON Lines. It is not safe for concurrent use.
type Lines struct {
	catalog  *catalog
	renderer *renderer
}

// NewLines returns Lines for the events of sources.
func NewLines(sources []Source) (*Lines, error) {
	c, err := newCatalog(sources)
	if err != nil {
		return nil, err
	}
	r := newRenderer()
	r.quoteLong = true
	return &Lines{catalog: c, renderer: r}, nil
}

// Forms returns a digest for the stored name of each event type. It changes with the rendered fields.
func (l *Lines) Forms() map[string]string {
	forms := map[string]string{}
	for i, name := range l.catalog.names {
		forms[name] = l.catalog.digests[i]
	}
	return forms
}

// Append appends a line for each part of e to b. If the payload is unexpectedly left out, omitted is the reason. Append
// fails only at an event that needs newer code.
func (l *Lines) Append(b []byte, e *eventstore.RecordedEvent) (_ []byte, omitted string, _ error) {
	rows, err := l.catalog.rows(e, l.renderer)
	if errors.Is(err, eventstore.ErrNewerVersion) {
		return b, "", err
	}
	if err != nil {
		omitted = rows[0].omitted
	}
	for part, row := range rows {
		b = strconv.AppendInt(append(b, `{"position":`...), e.Position.Ordinal(), 10)
		b = strconv.AppendInt(append(b, `,"part":`...), int64(part), 10)
		b = appendText(b, `,"id":`, e.ID.String())
		b = appendText(b, `,"stream_id":`, e.Stream.String())
		b = appendText(b, `,"category":`, e.Stream.Category)
		b = appendText(b, `,"aggregate_id":`, e.ShortStream().ID)
		b = strconv.AppendInt(append(b, `,"version":`...), int64(e.Version), 10)
		b = appendText(b, `,"type":`, row.typeName)
		b = e.RecordedAt.AppendFormat(append(b, `,"recorded_at":"`...), time.RFC3339Nano)
		b = appendText(b, `","tenant":`, e.Metadata.Tenant)
		b = appendText(b, `,"correlation_id":`, e.Metadata.CorrelationID)
		b = appendText(b, `,"causation_id":`, e.Metadata.CausationID)
		b = append(append(b, `,"payload":`...), cmp.Or(row.payload, "null")...)
		b = appendText(b, `,"omitted":`, row.omitted)
		b = append(b, "}\n"...)
	}
	return b, omitted, nil
}

// appendText appends prefix, and then text as a JSON string, or null if it is empty.
func appendText(b []byte, prefix, text string) []byte {
	b = append(b, prefix...)
	if text == "" {
		return append(b, "null"...)
	}
	for _, c := range []byte(text) {
		if c < ' ' || c > '~' || c == '"' || c == '\\' {
			quoted, _ := json.Marshal(text) // a string always encodes
			return append(b, quoted...)
		}
	}
	b = append(b, '"')
	b = append(b, text...)
	return append(b, '"')
}

// fits64Bits reports whether a JSON number keeps its value in a parser that has only 64-bit integers and floats.
func fits64Bits(number string) bool {
	if !strings.ContainsAny(number, ".eE") {
		_, signed := strconv.ParseInt(number, 10, 64)
		_, unsigned := strconv.ParseUint(number, 10, 64)
		return signed == nil || unsigned == nil
	}
	float, err := strconv.ParseFloat(number, 64)
	if err != nil {
		return false
	}
	written, _ := new(big.Rat).SetString(number)
	parsed, _ := new(big.Rat).SetString(strconv.FormatFloat(float, 'g', -1, 64))
	return written.Cmp(parsed) == 0
}
