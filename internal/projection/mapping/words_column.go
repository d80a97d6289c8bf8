package mapping

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/daybook-go/daybook/internal/base/control"
	"github.com/daybook-go/daybook/internal/base/roundtrip"
	"github.com/daybook-go/daybook/internal/projection/wire"
)

// The distinct words of a state and of a key have at most these sizes in bytes. A tsvector holds less than 1 MiB, and
// array_to_tsvector does not check that in every version of PostgreSQL.
const maxStateWords, maxKeyWords = 1_000_000, 40_000

// maxExpansion is the largest factor by which NFKD lengthens UTF-8.
const maxExpansion = 11

// AddSearch gives t, a result of [NewTable], a generated column with the words of the named columns. Without names
// it does nothing.
func (t *Table) AddSearch(names []string) error {
	if len(names) == 0 {
		return nil
	}
	columns := t.Columns()
	for _, c := range columns {
		if c.Name == control.SearchColumn {
			return fmt.Errorf("%s: Search needs the column name %q: give the field another db tag", c.field, c.Name)
		}
	}
	for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
		i, err := t.column(searchField, name)
		if err != nil {
			return err
		}
		c := columns[i]
		if _, ok := c.searchedSQL(); !ok {
			return fmt.Errorf("field Search: column %q has the type %s, stored as %s: copy its text to a string or []string field, and name that", name, c.typ, c.SQL)
		}
		t.searched = append(t.searched, c)
	}
	t.Keys.limitWords(t, maxKeyWords)
	t.Values.limitWords(t, maxStateWords)
	t.build()
	return nil
}

// searchedSQL returns the expression for the column's text, which may be NULL.
func (c *Column) searchedSQL() (_ string, ok bool) {
	if c.isStringList() { // jsonb escapes only characters that separate words
		return "regexp_replace(nullif(" + c.quoted() + `, 'null')::text, E'\\\\(u....|.)', ' ', 'g')`, true
	}
	return c.TextOf(c.typ, c.quoted())
}

func (c *Column) isStringList() bool {
	return c.IsDocument() && c.typ.Kind() == reflect.Slice && c.typ.Elem().Kind() == reflect.String &&
		!roundtrip.Has(c.typ, roundtrip.WriteJSON) && !roundtrip.Has(c.typ.Elem(), roundtrip.WriteJSON)
}

// searchColumn returns what the generated column adds to the fingerprint and to CREATE TABLE.
func (t *Table) searchColumn() (fingerprint, declaration string) {
	if len(t.searched) == 0 {
		return "", ""
	}
	var names, texts []string
	for _, c := range t.searched {
		text, _ := c.searchedSQL()
		names = append(names, c.quoted())
		texts = append(texts, "coalesce("+text+", '')")
	}
	text := strings.Join(texts, " || '  ' || ") // one space would link the digits of two columns
	return ", Search(" + strings.Join(names, " ") + ")",
		", " + control.SearchColumn + " tsvector GENERATED ALWAYS AS (" + wordsSQL(text) + ") STORED"
}

// wordLimit limits the words that the searched columns of a key or a state have together.
type wordLimit struct {
	table   string
	columns Columns
	bytes   int
}

// limitWords attaches the limit to the last column, which is normalized after all others.
func (cs Columns) limitWords(t *Table, bytes int) {
	own := slices.DeleteFunc(slices.Clone(cs), func(c Column) bool {
		return !slices.ContainsFunc(t.searched, func(s Column) bool { return s.Name == c.Name })
	})
	if len(own) > 0 {
		cs[len(cs)-1].words = &wordLimit{t.Schema + "." + t.Name, own, bytes}
	}
}

// check returns an error if the words of v, a key or a state, exceed the limit, or if the server would be slow to
// compute them. It warns if they fit, but the added words may not.
func (l *wordLimit) check(v reflect.Value) error {
	texts := make([]string, 0, 8)
	for i := range l.columns {
		texts = l.columns[i].appendTexts(texts, v)
	}
	if sortsTooManyMarks(texts) {
		return fmt.Errorf("projection: field Search: the columns %q have long runs of combining marks, which PostgreSQL is too slow to sort: "+
			"refuse such text in the command, or keep at most %d marks after each letter in the fold", l.names(), freeMarks)
	}
	if err := l.checkSize(texts); err != nil {
		return err
	}
	l.warnOfLongRow(texts)
	return nil
}

func (l *wordLimit) checkSize(texts []string) error {
	if largestSize(texts) <= l.bytes {
		return nil
	}
	size := 0
	for _, word := range Words(strings.Join(texts, " ")) {
		size += min(len(word), maxWordLength*utf8.UTFMax)
	}
	if size <= l.bytes {
		return nil
	}
	return fmt.Errorf("projection: field Search: the distinct words of the columns %q have %d bytes, more than %d: shorten the text in the fold", l.names(), size, l.bytes)
}

func (l *wordLimit) names() (names []string) {
	for _, c := range l.columns {
		names = append(names, c.Name)
	}
	return names
}

// largestSize returns an upper bound for the bytes of the words of texts, without splitting them.
func largestSize(texts []string) (size int) {
	for _, text := range texts {
		// At least half of the bytes outside ASCII continue a character.
		continuing := len(text) - utf8.RuneCountInString(text)
		size += len(text) + 2*continuing*maxExpansion
	}
	return size
}

// appendTexts appends the texts that the column has in v.
func (c *Column) appendTexts(texts []string, v reflect.Value) []string {
	switch field, ok := c.Field(v); {
	case !ok:
	case c.typ == reflect.TypeFor[string]():
		texts = append(texts, field.String())
	case !c.IsDocument():
		if text, _ := c.Literal(c.typ, wire.Order{}, field.Interface()); text != nil { // storing the row reports an error
			texts = append(texts, *text)
		}
	case field.Kind() == reflect.Slice:
		for i := range field.Len() {
			texts = append(texts, field.Index(i).String())
		}
	default: // a type like sql.NullString
		texts = append(texts, field.Field(0).String())
	}
	return texts
}
