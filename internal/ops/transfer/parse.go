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
	lines.Buffer(nil, maxLine+len("\r\n"))
	searched := 0 // bufio.ScanLines would search a long line from its start after each read, which takes minutes
	lines.Split(func(data []byte, atEOF bool) (int, []byte, error) {
		if !atEOF && bytes.IndexByte(data[searched:], '\n') < 0 {
			searched = len(data)
			return 0, nil, nil
		}
		searched = 0
		advance, text, err := bufio.ScanLines(data, atEOF)
		if len(text) > maxLine {
			return 0, nil, bufio.ErrTooLong
		}
		return advance, text, err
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
		return (*headerValues)(&l.Headers), "an object whose values are strings"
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

// headerValues decodes headers. Unlike a plain map, it does not take null for an empty string.
type headerValues map[string]string

func (h *headerValues) UnmarshalJSON(data []byte) error {
	var values map[string]*string
	if err := json.Unmarshal(data, &values); err != nil {
		return err
	}
	*h = make(headerValues, len(values))
	for name, value := range values {
		if value == nil {
			return errors.New("a header is null")
		}
		(*h)[name] = *value
	}
	return nil
}

// parseLine decodes a line, whose Data then refers to text. Its errors never quote a payload or a key, so they do not wrap
// those of encoding/json.
func parseLine(text []byte, exported bool) (l line, _ error) {
	switch {
	case bytes.Contains(text, []byte("}\r{")):
		return l, errors.New("lines end with CR only: save the file with LF or CRLF")
	case text[0] == '[':
		return l, errors.New("the text is an array: write one JSON object per line, for example with `jq -c '.[]'`")
	}
	// The decoder does not copy a bytes.Buffer. It is lenient, because an export keeps every byte of a payload.
	dec := jsontext.NewDecoder(bytes.NewBuffer(text), jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true))
	malformed := func(part string) error {
		return fmt.Errorf("%s is cut off, is not valid JSON or nests more than %d levels, after byte %d: write one whole JSON object per line",
			part, maxNesting, dec.InputOffset())
	}
	if open, _ := dec.ReadToken(); open.Kind() != '{' {
		return l, malformed("the text")
	}
	var names []string
	for dec.PeekKind() != '}' {
		token, err := dec.ReadToken()
		if err != nil {
			return l, malformed("the text")
		}
		name := token.String()
		if target, _ := l.field(name); target == nil {
			return l, invalid("field", name, "is unknown", "use stream, type, data and the other fields of `daybook import --help`, and put further values into headers")
		} else if slices.Contains(names, name) {
			return l, invalid("field", name, "occurs twice", "remove one")
		}
		raw, err := dec.ReadValue()
		if err != nil {
			return l, malformed(name)
		}
		names = append(names, name)
		if end := int(dec.InputOffset()); name == "data" && (exported || raw.Kind() != 'n') {
			l.Data = text[end-len(raw) : end]
		} else if err := l.set(name, raw, exported); err != nil {
			return l, err
		}
	}
	if _, err := dec.ReadToken(); err != nil || dec.InputOffset() < int64(len(text)) {
		return l, malformed("the text")
	}
	if l.record != (record{}) && len(names) > 1 {
		return l, invalid("fields", strings.Join(names, ", "), "cannot share a line", "put an event's own values into data")
	}
	return l, nil
}

// set decodes the value of a field. null counts as missing. It refuses any other value that would count as missing too.
func (l *line) set(name string, raw jsontext.Value, exported bool) error {
	target, want := l.field(name)
	switch {
	case raw.Kind() == 'n':
		return nil
	case len(raw) > maxField && name != "data_base64" && !exported:
		return fmt.Errorf("%s is longer than 8 MiB: put large values into data", name)
	case !raw.IsValid(): // decoding would write U+FFFD, or drop a value
		return ambiguous(name)
	}
	err := json.Unmarshal(raw, target)
	switch {
	case err != nil && slices.Contains([]string{"data_base64", "keyring", "subject_key"}, name):
		return fmt.Errorf("%s is not valid: give %s", name, want)
	case err != nil:
		return fmt.Errorf("%s %s is not valid: give %s", name, safetext.Shorten(string(raw), 100), want)
	case name == "version" && (l.Version < 1 || l.Version > 1<<53):
		return invalid(name, l.Version, "is out of range", "number each stream's events from 1, or leave version out")
	case exported:
		return nil
	case name == "schema_version" && l.SchemaVersion == 0:
		return invalid(name, 0, "is out of range", "number a type's versions from 1, or leave schema_version out")
	case name == "id" && l.ID == uuid.Nil, name == "recorded_at" && l.RecordedAt.IsZero():
		return fmt.Errorf("%s %s stands for no value: give the real one, or leave %[1]s out", name, raw)
	}
	return nil
}

func ambiguous(field string) error {
	return fmt.Errorf("%s has half of a surrogate pair, or a name twice: correct the program that wrote the file", field)
}

// validate applies the checks of postgres.Store.Import and the defaults that need no other line. It returns the payload.
// An exported event may exceed the limits on the number and size of headers, and its JSON may be ambiguous.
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
		return nil, missing("data", "give the payload as JSON other than null in data, or its bytes in data_base64")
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
	case e.ContentType == jsonType && !sealed && !exported && !jsontext.Value(data).IsValid():
		return nil, ambiguous("the payload")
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
		if personal.IsMarked(data) {
			return nil, invalid("data", e.Type, "has personal fields that are not encrypted", "export the events with `daybook export`, or use App.Import")
		}
		_, _, err = eventstore.Prepare(context.Background(), []eventstore.Write{write})
	}
	if cause, ok := errors.AsType[*eventstore.InvalidError](err); ok {
		toFile := strings.NewReplacer("event.Metadata.", "", "ID", "_id", "Key", "_key", "ContentType", "content_type", "SchemaVersion", "schema_version")
		return nil, invalid(strings.ToLower(toFile.Replace(cause.Field)), cause.Value, cause.Reason, cause.Remedy)
	}
	return data, err
}
