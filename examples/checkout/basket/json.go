package basket

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/daybook-go/daybook/examples/internal/table"
)

func (f *orderFile) readJSON(r io.Reader) error {
	text, err := table.Decode(r)
	if err != nil {
		return f.fileError(err)
	}
	malformed := func(err error) error {
		return f.fileError(fmt.Errorf("%w: the file must be one array of objects with the fields %s", err, strings.Join(columns, ", ")))
	}
	decoder := json.NewDecoder(text)
	switch first, err := decoder.Token(); {
	case err == io.EOF:
		return malformed(errors.New("the file is empty"))
	case err != nil:
		return malformed(err)
	case first != json.Delim('['):
		return malformed(errors.New("the file does not begin with ["))
	}
	for decoder.More() {
		var object json.RawMessage
		if err := decoder.Decode(&object); err != nil {
			return malformed(fmt.Errorf("order %d is not valid JSON: %w", len(f.orders)+1, err))
		}
		// The JSON decoder would silently replace invalid bytes.
		if reason, remedy := text.Check(string(object)); reason != "" {
			return f.rowError(errors.New(reason + ": " + remedy))
		}
		fields, err := parseObject(object)
		if err != nil {
			return malformed(fmt.Errorf("order %d: %w", len(f.orders)+1, err))
		}
		if err := f.add(fields); err != nil {
			return f.rowError(err)
		}
	}
	if _, err := decoder.Token(); err != nil {
		return malformed(fmt.Errorf("the array is not closed: %w", err))
	}
	if _, err := decoder.Token(); err != io.EOF {
		return malformed(errors.New("something follows the array"))
	}
	return nil
}

// jsonRecord holds the members of an object as text, by column.
type jsonRecord map[string]string

func (r jsonRecord) Get(column string) string { return r[column] }

func (r jsonRecord) Invalid(column, reason, remedy string) error {
	return fmt.Errorf("%s \"%s\": %s: %s", column, table.Show(r[column]), reason, remedy)
}

// parseObject reads an object token by token, because decoding it whole would hide duplicate names.
func parseObject(object json.RawMessage) (jsonRecord, error) {
	decoder := json.NewDecoder(bytes.NewReader(object))
	decoder.UseNumber()
	if first, err := decoder.Token(); err != nil || first != json.Delim('{') {
		return nil, errors.New("not an object")
	}
	fields := jsonRecord{}
	for decoder.More() {
		name, err := decoder.Token()
		if err != nil {
			return nil, err
		}
		column := table.FoldName(fmt.Sprint(name))
		if !slices.Contains(columns, column) {
			return nil, fmt.Errorf("unknown field \"%s\"", table.Show(fmt.Sprint(name)))
		}
		if _, duplicate := fields[column]; duplicate {
			return nil, fmt.Errorf("field %q occurs twice", column)
		}
		value, err := decoder.Token()
		if err != nil {
			return nil, err
		}
		switch value.(type) {
		case string, json.Number:
			fields[column] = fmt.Sprint(value)
		case nil:
			fields[column] = ""
		default:
			return nil, fmt.Errorf("field %q is neither a string nor a number", column)
		}
	}
	return fields, nil
}
