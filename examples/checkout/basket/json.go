package basket

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/daybook-go/daybook/examples/shared/table"
)

func (f *orderFile) readJSON(r io.Reader) error {
	text, err := table.Decode(r)
	if err != nil {
		return f.fileError(err)
	}
	malformed := func(err error) error {
		return f.fileError(fmt.Errorf("%w: the file must be one array of objects with the fields %s, of which sku, quantity and cents may be in an array named lines", err, strings.Join(columns, ", ")))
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
		f.rows++
		var object json.RawMessage
		if err := decoder.Decode(&object); err != nil {
			return malformed(fmt.Errorf("order %d is not valid JSON: %w", f.rows, err))
		}
		// The JSON decoder would silently replace invalid bytes.
		if reason, remedy := text.Check(string(object)); reason != "" {
			return f.rowError(errors.New(reason + ": " + remedy))
		}
		lines, err := parseOrder(object)
		if err != nil {
			return malformed(fmt.Errorf("order %d: %w", f.rows, err))
		}
		for i, line := range lines {
			err := f.addRecord(line, false, i > 0)
			if err != nil && len(lines) > 1 {
				err = fmt.Errorf("line %d: %w", i+1, err)
			}
			if err != nil {
				return f.rowError(err)
			}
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

func (r jsonRecord) Get(column string) string { return r[table.FoldName(column)] }

func (r jsonRecord) Invalid(column, reason, remedy string) error {
	return fmt.Errorf("%s \"%s\": %s: %s", column, table.Show(r[column]), reason, remedy)
}

// parseOrder returns a record for each line of an order. A nested line inherits the fields of its order.
func parseOrder(object json.RawMessage) ([]jsonRecord, error) {
	fields, nested, err := parseObject(object)
	switch {
	case err != nil:
		return nil, err
	case nested == nil:
		return []jsonRecord{fields}, nil
	case len(nested) == 0:
		return nil, errors.New("the list of lines is empty")
	}
	for _, column := range lineColumns {
		if fields[column] != "" {
			return nil, fmt.Errorf("field %q is beside the list of lines, and belongs in each line", column)
		}
	}
	lines := make([]jsonRecord, len(nested))
	for i, object := range nested {
		line, deeper, err := parseObject(object)
		if err != nil {
			return nil, fmt.Errorf("line %d: %w", i+1, err)
		}
		lines[i] = maps.Clone(fields)
		for _, column := range lineColumns {
			lines[i][column] = line[column]
			delete(line, column)
		}
		if len(line) > 0 || deeper != nil {
			return nil, fmt.Errorf("line %d has other fields than %s", i+1, strings.Join(lineColumns, ", "))
		}
	}
	return lines, nil
}

var lineColumns = []string{"sku", "quantity", "cents", sellerColumn}

// parseObject returns the fields of an object, and its list of lines if it has one. It reads member by member, because
// decoding the object whole would hide duplicate names.
func parseObject(object json.RawMessage) (fields jsonRecord, lines []json.RawMessage, _ error) {
	decoder := json.NewDecoder(bytes.NewReader(object))
	decoder.UseNumber()
	if first, err := decoder.Token(); err != nil || first != json.Delim('{') {
		return nil, nil, errors.New("not an object")
	}
	fields = jsonRecord{}
	for decoder.More() {
		name, err := decoder.Token()
		if err != nil {
			return nil, nil, err
		}
		column := table.FoldName(fmt.Sprint(name))
		_, duplicate := fields[column]
		isList := column == "lines" || column == "items"
		switch {
		case duplicate || isList && lines != nil:
			return nil, nil, fmt.Errorf("field %q occurs twice", column)
		case isList:
			if decoder.Decode(&lines) != nil {
				return nil, nil, fmt.Errorf("field %q is not an array", column)
			}
		case !isColumn(column):
			return nil, nil, fmt.Errorf("unknown field \"%s\"", table.Show(fmt.Sprint(name)))
		default:
			fields[column], err = parseValue(decoder, column)
			if err != nil {
				return nil, nil, err
			}
		}
	}
	return fields, lines, nil
}

func isColumn(folded string) bool {
	return slices.Contains(columns, folded) || folded == sellerColumn ||
		slices.ContainsFunc(orderColumns, func(c string) bool { return table.FoldName(c) == folded })
}

func parseValue(decoder *json.Decoder, column string) (string, error) {
	value, err := decoder.Token()
	if err != nil {
		return "", err
	}
	switch value.(type) {
	case string, json.Number:
		return fmt.Sprint(value), nil
	case nil:
		return "", nil
	}
	return "", fmt.Errorf("field %q is neither a string nor a number", column)
}
