package transfer

import (
	"bufio"
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	textinput "github.com/daybook-go/daybook/internal/base/input"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/privacy/personal"
)

// openText returns the text of r, which may be compressed with gzip.
func openText(r io.Reader) (textinput.Text, error) {
	in := bufio.NewReader(r)
	if start, _ := in.Peek(2); string(start) != "\x1f\x8b" { // a read error recurs in the scanner
		return textinput.NewText(in), nil
	}
	unzipped, err := gzip.NewReader(in)
	if err != nil {
		return textinput.Text{}, fmt.Errorf("read gzip: %w: copy the file again", err)
	}
	return textinput.NewText(unzipped), nil
}

func scanLines(r io.Reader) *bufio.Scanner {
	lines := bufio.NewScanner(r)
	lines.Buffer(nil, maxLine)
	searched := 0 // bufio.ScanLines would search a long line from its start after each read, which takes minutes
	lines.Split(func(data []byte, atEOF bool) (int, []byte, error) {
		if !atEOF && bytes.IndexByte(data[searched:], '\n') < 0 {
			searched = len(data)
			return 0, nil, nil
		}
		searched = 0
		return bufio.ScanLines(data, atEOF)
	})
	return lines
}

func invalid(field string, value any, reason, remedy string) error {
	return fmt.Errorf("%s %q %s: %s", field, safetext.Shorten(fmt.Sprint(value), 100), reason, remedy)
}

func missing(field, remedy string) error { return fmt.Errorf("%s is missing: %s", field, remedy) }

// line is a parsed line, which is either an event or a record.
type line struct {
	event
	record
}

// field returns the target of a field and a description of its values, or nil for an unknown field.
func (l *line) field(name string) (target any, want string) {
	const text, number, unchanged = "a string", "a whole number without quotes", "the value that `daybook export` wrote"
	switch name {
	case "stream":
		return &l.Stream, `a string such as "account-42"`
	case "version":
		return &l.Version, number
	case "id":
		return &l.ID, "a UUID, or leave id out and put the value into headers"
	case "type":
		return &l.Type, text
	case "schema_version":
		return &l.SchemaVersion, number
	case "recorded_at":
		return (*textinput.Time)(&l.RecordedAt), textinput.TimeForm
	case "position":
		return &l.Position, number
	case "partition_key":
		return &l.PartitionKey, text
	case "tenant":
		return &l.Tenant, text
	case "correlation_id":
		return &l.CorrelationID, text
	case "causation_id":
		return &l.CausationID, text
	case "actor":
		return &l.Actor, text
	case "headers":
		return &l.Headers, "an object whose values are strings"
	case "flags":
		return &l.Flags, number
	case "closes":
		return &l.Closes, "true or false, without quotes"
	case "starts_period":
		return &l.StartsPeriod, "true or false, without quotes"
	case "imported":
		return &l.Imported, "true or false, without quotes"
	case "content_type":
		return &l.ContentType, text
	case "data":
		return &l.Data, "JSON"
	case "data_base64":
		return &l.Base64, "a string in standard base64, with padding"
	case "daybook_export":
		return &l.Header, unchanged
	case "keyring":
		return &l.Keyring, unchanged
	case "subject_key":
		return &l.Key, unchanged
	case "erasure":
		return &l.Erasure, unchanged
	case "tenant_state":
		return &l.State, unchanged
	case "end":
		return &l.End, unchanged
	}
	return nil, ""
}

// parseLine decodes a line. Its errors never quote a payload or a key, so they do not wrap those of encoding/json.
func parseLine(text []byte) (l line, _ error) {
	switch {
	case bytes.Contains(text, []byte("}\r{")):
		return l, errors.New("lines end with CR only: save the file with LF or CRLF")
	case text[0] == '[':
		return l, errors.New("the text is an array: write one JSON object per line, for example with `jq -c '.[]'`")
	}
	dec := json.NewDecoder(bytes.NewReader(text))
	malformed := func(part string) error {
		return fmt.Errorf("%s is cut off, is not valid JSON or nests more than %d levels, after byte %d: write one whole JSON object per line",
			part, maxNesting, dec.InputOffset())
	}
	if open, _ := dec.Token(); open != json.Delim('{') {
		return l, malformed("the text")
	}
	var names []string
	for dec.More() {
		token, _ := dec.Token()
		name, ok := token.(string)
		if !ok {
			return l, malformed("the text")
		}
		target, want := l.field(name)
		var raw json.RawMessage
		switch {
		case target == nil:
			return l, invalid("field", name, "is unknown", "use stream, type, data and the other fields of `daybook import --help`, and put further values into headers")
		case slices.Contains(names, name):
			return l, invalid("field", name, "occurs twice", "remove one")
		case dec.Decode(&raw) != nil:
			return l, malformed(name)
		case name != "data" && !jsontext.Value(raw).IsValid(): // decoding would write U+FFFD, or drop a value
			return l, fmt.Errorf("%s has half of a surrogate pair, or a name twice: correct the program that wrote the file", name)
		}
		names = append(names, name)
		if err := json.Unmarshal(raw, target); err != nil && slices.Contains([]string{"data_base64", "keyring", "subject_key"}, name) {
			return l, fmt.Errorf("%s is not valid: give %s", name, want)
		} else if err != nil {
			return l, fmt.Errorf("%s %s is not valid: give %s", name, safetext.Shorten(string(raw), 100), want)
		}
		if name == "version" && l.Version < 1 && string(raw) != "null" || l.Version > 1<<53 {
			return l, invalid(name, l.Version, "is out of range", "number each stream's events from 1, or leave version out")
		}
	}
	if _, err := dec.Token(); err != nil || dec.InputOffset() < int64(len(text)) {
		return l, malformed("the text")
	}
	if l.record != (record{}) && len(names) > 1 {
		return l, invalid("fields", strings.Join(names, ", "), "cannot share a line", "put an event's own values into data")
	}
	return l, nil
}

// validate applies the checks of postgres.Store.Import and the defaults that need no other line. It returns the payload.
// An exported event may exceed the limits on the number and size of headers.
func (e *event) validate(exported bool) (data []byte, _ error) {
	if data = e.Base64; data == nil {
		data, e.ContentType = e.Data, cmp.Or(e.ContentType, jsonType)
	}
	if strings.EqualFold(strings.ReplaceAll(e.ContentType, " ", ""), jsonType+";charset=utf-8") {
		e.ContentType = jsonType
	}
	e.RecordedAt, e.SchemaVersion = e.RecordedAt.UTC().Truncate(time.Microsecond), cmp.Or(e.SchemaVersion, 1)
	_, sealed := personal.SealedBy(data, e.ID)
	switch year := e.RecordedAt.Year(); {
	case e.Stream == "":
		return nil, missing("stream", `give a name such as "account-42"`)
	case e.Type == "":
		return nil, missing("type", `give the name of the event type, such as "account.opened"`)
	case data == nil:
		return nil, missing("data", "give the payload as JSON in data, or its bytes in data_base64")
	case e.ContentType == "":
		return nil, missing("content_type", `name the encoding of data_base64, such as "application/msgpack"`)
	case year < 1 || year > 9999:
		return nil, invalid("recorded_at", e.RecordedAt, "is outside the years 1 to 9999", "correct the time")
	case e.Data != nil && !isJSON(e.ContentType):
		return nil, invalid("content_type", e.ContentType, "is not JSON, but the line has data", "put the payload's bytes into data_base64")
	case e.Data != nil && e.Base64 != nil && !bytes.Equal(compact(e.Data), compact(e.Base64)):
		return nil, errors.New("data differs from data_base64: remove one of them")
	case personal.IsEnvelope(data) && (!sealed || e.ID == uuid.Nil):
		return nil, invalid("id", e.ID, "has personal fields that are damaged, or are not encrypted for this ID", "keep id and data_base64 as they were exported")
	case e.ContentType == jsonType && !sealed && e.Data == nil && !json.Valid(data):
		return nil, invalid("content_type", e.ContentType, "does not match data_base64, which is not valid JSON", "repair the payload, or correct content_type")
	}
	stream, err := eventstore.ParseStreamID(e.Stream)
	if err == nil {
		write := eventstore.Write{Stream: stream, PartitionKey: e.PartitionKey, Events: []eventstore.EventData{{
			ID: e.ID, Type: e.Type, SchemaVersion: e.SchemaVersion, ContentType: e.ContentType, Data: data,
			Metadata: eventstore.Metadata{Tenant: e.Tenant, CorrelationID: e.CorrelationID, CausationID: e.CausationID, Actor: e.Actor, Headers: e.Headers},
		}}}
		if exported {
			write.Events[0].Flags = eventstore.FlagMoved
		}
		_, _, err = eventstore.Prepare(context.Background(), []eventstore.Write{write})
	}
	if cause, ok := errors.AsType[*eventstore.InvalidError](err); ok {
		toFile := strings.NewReplacer("event.Metadata.", "", "ID", "_id", "Key", "_key", "ContentType", "content_type", "SchemaVersion", "schema_version")
		return nil, invalid(strings.ToLower(toFile.Replace(cause.Field)), cause.Value, cause.Reason, cause.Remedy)
	}
	return data, err
}
