package mapping

import (
	"fmt"
	"slices"
	"strings"

	"github.com/daybook-go/daybook/eventstore"
)

// listSuffix follows the name of a column in View.Indexes to index the elements of its list.
const listSuffix = "[]"

// Element is the result of projection.Contains.
type Element struct{ Value any }

// contains returns the condition that the list in c has an element equal to value.
func (s *Search) contains(c *Column, value any) (string, error) {
	list, err := c.List(c.typ)
	if err != nil {
		return "", err
	}
	text, err := list.Literal(value)
	if err != nil {
		return "", err
	}
	column, wanted := "x."+c.quoted(), s.Bind(text)+"::text::jsonb"
	equal := fmt.Sprintf("EXISTS (SELECT FROM jsonb_array_elements(nullif(%s, 'null')) e(element) WHERE %s = %s)",
		column, list.Equality.Of("e.element"), list.Equality.Of("("+wanted+" -> 0)"))
	switch {
	case list.Equality.NeededForEquality:
		return equal, nil
	case strings.HasPrefix(text, "[{"), strings.HasPrefix(text, "[["): // @> also matches a part of such an element
		return column + " @> " + wanted + " AND " + equal, nil
	}
	return column + " @> " + wanted, nil
}

// Declare tells t, a result of [NewTable], the entries of View.Indexes, so that its queries can use them.
func (t *Table) Declare(indexes [][]string) { t.declared = indexes }

// splitIndex returns the lists that an entry of View.Indexes names with [listSuffix], and its other names.
func (t *Table) splitIndex(entry []string) (lists, others []string) {
	for _, name := range entry {
		list, marked := strings.CutSuffix(name, listSuffix)
		if marked && !slices.ContainsFunc(t.Columns(), func(c Column) bool { return c.Name == name }) {
			lists = append(lists, list)
		} else {
			others = append(others, name)
		}
	}
	return lists, others
}

// indexesList reports whether the elements of a column have a declared index.
func (t *Table) indexesList(name string) bool {
	lists, _ := t.splitIndex(slices.Concat(t.declared...))
	return slices.Contains(lists, name)
}

// listIndex returns the index on the elements of a column. Its entries are hashes, so an element may have any size.
func (t *Table) listIndex(field, name string) (Index, error) {
	i, err := t.column(field, name)
	if err != nil {
		return Index{}, err
	}
	c := &t.Columns()[i]
	list, err := c.List(c.typ)
	if err == nil && list.Equality.NeededForEquality {
		err = fmt.Errorf("equal elements of %s can be stored differently: index a list of strings or integers that the fold derives from them", c.typ)
	}
	if err != nil {
		return Index{}, &eventstore.InvalidError{Field: field, Value: name + listSuffix, Reason: "cannot be indexed", Remedy: err.Error()}
	}
	return Index{Columns: c.quoted() + " jsonb_path_ops", Declared: true, inverted: true}, nil
}
