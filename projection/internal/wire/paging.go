package wire

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"slices"
	"strconv"
	"strings"
)

// Term is one column of a sort order.
type Term struct {
	Order
	Index        int // the column's index in the SELECT list
	Name, Quoted string
	SQL          string
	Null         bool
}

func (t Term) column() string { return t.Of("x." + t.Quoted) }

// Paging builds the SQL for keyset pagination. The query must give its table the alias x. Terms must order the rows
// without ties.
type Paging struct {
	Terms      []Term
	Descending bool
	// Args holds the parameters of the conditions that were returned so far.
	Args []any
}

// OrderBy returns the ORDER BY clause.
func (p *Paging) OrderBy() string {
	terms := make([]string, len(p.Terms))
	for i, t := range p.Terms {
		if terms[i] = t.column(); p.Descending {
			terms[i] += " DESC"
		}
	}
	return " ORDER BY " + strings.Join(terms, ", ")
}

// Equals returns the condition that a term equals a value, which is given as PostgreSQL input text.
func (p *Paging) Equals(t Term, text string) string { return t.column() + " = " + p.bind(t, text) }

func (p *Paging) bind(t Term, text string) string {
	p.Args = append(p.Args, text)
	return t.Of(fmt.Sprintf("$%d::text::%s", len(p.Args), t.SQL))
}

// After returns the condition for the rows that follow a cursor. ok is false if the cursor does not belong to this
// order.
func (p *Paging) After(cursor string) (condition string, ok bool) {
	var values []*string
	encoded, sum, _ := strings.Cut(cursor, ".")
	data, err := base64.RawURLEncoding.DecodeString(encoded)
	if err != nil || sum != p.checksum(data) || json.Unmarshal(data, &values) != nil || len(values) != len(p.Terms) {
		return "", false
	}
	return p.after(p.Terms, values), true
}

func (p *Paging) after(terms []Term, values []*string) string {
	if len(terms) == 0 {
		return "false"
	}
	beyond := " > "
	if p.Descending {
		beyond = " < "
	}
	// Prefer a row comparison such as (a, b) > ($1, $2), because it can use an index. It never matches NULL, so it is
	// correct only if no NULL can follow the cursor.
	nullsFollow := func(t Term) bool { return !p.Descending && t.Null }
	if !slices.Contains(values, nil) && !slices.ContainsFunc(terms, nullsFollow) {
		var columns, bounds []string
		for i, t := range terms {
			columns, bounds = append(columns, t.column()), append(bounds, p.bind(t, *values[i]))
		}
		return "(" + strings.Join(columns, ", ") + ")" + beyond + "(" + strings.Join(bounds, ", ") + ")"
	}
	column, tie := terms[0].column(), p.after(terms[1:], values[1:])
	switch {
	case values[0] == nil && p.Descending:
		return "(" + column + " IS NOT NULL OR " + tie + ")"
	case values[0] == nil:
		return "(" + column + " IS NULL AND " + tie + ")"
	}
	bound := p.bind(terms[0], *values[0])
	condition := column + beyond + bound + " OR " + column + " = " + bound + " AND " + tie
	if nullsFollow(terms[0]) {
		condition += " OR " + column + " IS NULL"
	}
	return "(" + condition + ")"
}

// Cursor encodes the sort values of a row.
func (p *Paging) Cursor(cells []Cell) string {
	values := make([]*string, len(p.Terms))
	for i, t := range p.Terms {
		values[i] = cells[t.Index].Literal()
	}
	data, _ := json.Marshal(values) // strings always encode
	return base64.RawURLEncoding.EncodeToString(data) + "." + p.checksum(data)
}

// checksum detects a cursor that is damaged or belongs to another order. It does not protect against forgery.
func (p *Paging) checksum(data []byte) string {
	text := fmt.Appendf(nil, "%s %t", data, p.Descending)
	for _, t := range p.Terms {
		text = fmt.Appendf(text, ",%s %s", t.Of(t.Name), t.SQL)
	}
	return strconv.FormatUint(uint64(crc32.ChecksumIEEE(text)), 36)
}
