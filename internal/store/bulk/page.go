package bulk

import (
	"cmp"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"
)

// Page sizes. MaxScanned bounds the rows that one page examines for conditions that no index serves.
const (
	DefaultLimit = 100
	MaxLimit     = 1000
	MaxScanned   = 5000
)

// Conditions are SQL conditions that must all hold.
type Conditions []string

func (c Conditions) String() string { return cmp.Or(strings.Join(c, " AND "), "true") }

// Query collects the conditions and arguments of a statement.
type Query struct {
	// Indexed holds the conditions that an index serves, in the sort order Order. Residual holds the conditions that
	// are tested row by row.
	Indexed, Residual Conditions
	Order             string
	Args              []any
}

// Bind adds values as arguments and replaces each %s in format with the placeholder of its value.
func (q *Query) Bind(format string, values ...any) string {
	placeholders := make([]any, len(values))
	for i, v := range values {
		q.Args = append(q.Args, v)
		placeholders[i] = fmt.Sprintf("$%d", len(q.Args))
	}
	return fmt.Sprintf(format, placeholders...)
}

// Seek adds an indexed condition if it applies.
func (q *Query) Seek(applies bool, format string, values ...any) {
	if applies {
		q.Indexed = append(q.Indexed, q.Bind(format, values...))
	}
}

// Filter adds a residual condition if it applies.
func (q *Query) Filter(applies bool, format string, values ...any) {
	if applies {
		q.Residual = append(q.Residual, q.Bind(format, values...))
	}
}

// PageSQL is the statement for [ReadPage]. It selects up to limit+1 matches, and the row at which the scan was cut off.
func (q *Query) PageSQL(columns, from string, limit int) string {
	scanned := MaxScanned
	if len(q.Residual) == 0 {
		scanned = limit + 1
	}
	return fmt.Sprintf(`
SELECT *, k.nth = %[6]s FROM (
  SELECT %[1]s, (%[4]s) AS matches, row_number() OVER (ORDER BY %[5]s) AS nth FROM %[2]s WHERE %[3]s ORDER BY %[5]s LIMIT %[6]s) k
 WHERE k.matches OR k.nth = %[6]s ORDER BY k.nth LIMIT %[7]s`,
		columns, from, q.Indexed, q.Residual, q.Order, q.Bind("%s::int", scanned), q.Bind("%s::int", limit+1))
}

// ReadPage reads the rows of [Query.PageSQL]. next is the encoded cursor of the last row consumed, or empty at the end.
func ReadPage[T, C any](rows pgx.Rows, limit int, targets func(*T) []any, cursor func(T) C) (items []T, next string, err error) {
	type row struct {
		item            T
		matches, cutOff bool
	}
	all, err := Collect(rows, func(r *row) []any { return append(targets(&r.item), &r.matches, nil, &r.cutOff) })
	items = []T{}
	for _, r := range all {
		if r.matches && len(items) == limit {
			return items, EncodeCursor(cursor(items[limit-1])), nil
		}
		if r.matches {
			items = append(items, r.item)
		}
		if r.cutOff {
			next = EncodeCursor(cursor(r.item))
		}
	}
	return items, next, err
}

// EncodeCursor encodes a struct of strings, numbers and times as opaque text.
func EncodeCursor(cursor any) string {
	text, _ := json.Marshal(cursor) // such a struct always encodes
	return base64.RawURLEncoding.EncodeToString(text)
}

// DecodeCursor reverses [EncodeCursor], and returns nil for empty text. valid says whether the cursor suits the filter.
func DecodeCursor[C any](v Validator, text string, valid func(C) bool) (*C, error) {
	if text == "" {
		return nil, nil
	}
	var cursor C
	data, err := base64.RawURLEncoding.DecodeString(text)
	if err != nil || json.Unmarshal(data, &cursor) != nil || !valid(cursor) {
		return nil, v.Invalid("Filter.After", text, "is not a cursor of this filter", "pass the previous page's Next unchanged, with the same filter")
	}
	return &cursor, nil
}
