package wire

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"hash/crc32"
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
	// Reversed is true if the term sorts against [Paging.Descending]. It is false for the first term of a query, so that
	// an order has only one form.
	Reversed bool
	// Accepts is [Codec.Accepts] for the column.
	Accepts func(text string) bool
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

func (p *Paging) descends(t Term) bool { return p.Descending != t.Reversed }

// OrderBy returns the ORDER BY clause.
func (p *Paging) OrderBy() string {
	terms := make([]string, len(p.Terms))
	for i, t := range p.Terms {
		if terms[i] = t.column(); p.descends(t) {
			terms[i] += " DESC"
		}
	}
	return " ORDER BY " + strings.Join(terms, ", ")
}

// Bind adds a parameter and returns its placeholder.
func (p *Paging) Bind(value any) string {
	p.Args = append(p.Args, value)
	return "$" + strconv.Itoa(len(p.Args))
}

func (p *Paging) bind(t Term, text string) string { return t.Of(p.Bind(text) + "::text::" + t.SQL) }

// Compare returns the condition that compares a term with a value, which is given as PostgreSQL input text.
func (p *Paging) Compare(t Term, operator, text string) string {
	return t.column() + " " + operator + " " + p.bind(t, text)
}

// In returns the condition that a term equals one of the values.
func (p *Paging) In(t Term, texts []string) string {
	switch {
	case len(texts) == 0:
		return "false"
	case len(texts) == 1: // unlike ANY, = lets an index on this column sort by its next column
		return p.Compare(t, "=", texts[0])
	case t.expression == nil:
		return t.column() + " = ANY (" + p.Bind(texts) + "::text[]::" + t.SQL + "[])"
	}
	return t.column() + " IN (SELECT " + t.Of("v::"+t.SQL) + " FROM unnest(" + p.Bind(texts) + "::text[]) v)"
}

// After returns the conditions for the rows that follow a cursor. Each such row meets exactly one of them. Each condition
// is one range of an index on the terms, which their disjunction would not be. ok is false if the cursor does not belong
// to this order.
func (p *Paging) After(cursor string) (conditions []string, ok bool) {
	var values []*string
	encoded, sum, _ := strings.Cut(cursor, ".")
	data, err := base64.RawURLEncoding.DecodeString(encoded)
	if err != nil || sum != p.checksum(data) || json.Unmarshal(data, &values) != nil || len(values) != len(p.Terms) {
		return nil, false
	}
	for i, value := range values {
		if value != nil && !p.Terms[i].Accepts(*value) {
			return nil, false
		}
	}
	nullsFollow := func(t Term) bool { return t.Null && !p.descends(t) }
	tie := "" // the condition that a row equals the cursor in the terms before i
	for i := 0; i < len(values); {
		first := p.Terms[i]
		if values[i] == nil {
			if p.descends(first) {
				conditions = append(conditions, tie+first.column()+" IS NOT NULL")
			}
			tie += first.column() + " IS NULL AND "
			i++
			continue
		}
		if nullsFollow(first) {
			conditions = append(conditions, tie+first.column()+" IS NULL")
		}
		// A row comparison such as (a, b) > ($1, $2) covers several terms. It has one direction and never matches NULL.
		var columns, bounds []string
		before, beyond := tie, " > "
		for ; i < len(values); i++ {
			t := p.Terms[i]
			if columns != nil && (values[i] == nil || t.Reversed != first.Reversed || nullsFollow(t)) {
				break
			}
			bound := p.bind(t, *values[i])
			columns, bounds, tie = append(columns, t.column()), append(bounds, bound), tie+t.column()+" = "+bound+" AND "
		}
		if p.descends(first) {
			beyond = " < "
		}
		conditions = append(conditions, before+"("+strings.Join(columns, ", ")+")"+beyond+"("+strings.Join(bounds, ", ")+")")
	}
	return conditions, len(conditions) > 0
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
		if text = fmt.Appendf(text, ",%s %s", t.Of(t.Name), t.SQL); t.Reversed {
			text = append(text, " reversed"...)
		}
	}
	return strconv.FormatUint(uint64(crc32.ChecksumIEEE(text)), 36)
}
