package mapping

import (
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/projection/wire"
)

// MaxSet is the largest number of values in a [Set].
const MaxSet = 10_000

// Set is the result of projection.In.
type Set []any

// Prefix is the result of projection.Prefix. It is a struct, so that it does not convert to the value of a text column.
type Prefix struct{ Text string }

// bounds has the same fields as projection.Range, so that one type converts to the other.
type bounds struct{ Min, Above, Max, Below any }

func isRange(v reflect.Value) bool { return v.IsValid() && v.CanConvert(reflect.TypeFor[bounds]()) }

// where translates Query.Where and Query.Search to a WHERE clause.
func (s *Search) where(t *Table, q Query) (string, error) {
	where := " WHERE true"
	s.conditions = map[string]string{}
	for _, name := range slices.Sorted(maps.Keys(q.Where)) {
		condition, err := s.condition(t, name, q.Where[name])
		if err != nil {
			return "", err
		}
		if condition == "false" { // PostgreSQL would skip the check of [Scope.Restrict]
			condition = "x." + t.Keys[0].quoted() + " = ANY ('{}')"
		}
		where += " AND " + condition
		s.conditions[name] = condition
	}
	conditions := len(q.Where)
	if q.HasText() {
		s.TextPlan = CachedWithoutTenant
		conditions++
	}
	if s.TextPlan != NoText && conditions > 1 {
		s.TextPlan = Replanned
	}
	if !q.HasText() {
		return where, nil
	}
	matches, err := s.matches(t, q.Search)
	return where + " AND " + matches, err
}

// condition translates one entry of Query.Where.
func (s *Search) condition(t *Table, name string, value any) (condition string, err error) {
	i, err := t.column("Where", name)
	if err != nil {
		return "", err
	}
	c, v := &t.Columns()[i], reflect.Indirect(reflect.ValueOf(value))
	reason := "has an unusable value"
	if set, ok := value.(Set); ok {
		s.replan = true
		condition, err = s.in(c, set)
	} else if prefix, ok := value.(Prefix); ok {
		s.replan, reason = true, "has an unusable prefix"
		condition, err = s.startsWith(c, prefix.Text)
	} else if element, ok := value.(Element); ok {
		if t.indexesList(name) {
			s.TextPlan = CachedWithoutTenant
		} else {
			s.replan = true
		}
		condition, err = s.contains(c, element.Value)
	} else if isRange(v) {
		s.replan, reason = true, "has an unusable range"
		condition, err = s.within(c, v.Convert(reflect.TypeFor[bounds]()).Interface().(bounds))
	} else {
		condition, err = s.in(c, Set{value})
	}
	if err != nil {
		return "", &eventstore.InvalidError{Field: "Where", Value: name, Reason: reason, Remedy: err.Error()}
	}
	return condition, nil
}

func (c *Column) isNull() string { return c.IsNull(c.typ, "x."+c.quoted()) }

func (s *Search) in(c *Column, set Set) (string, error) {
	if len(set) > MaxSet {
		return "", fmt.Errorf("pass at most %d values to In, not %d", MaxSet, len(set))
	}
	order, _ := c.Order(c.typ) // if the column cannot be sorted, its stored values are compared
	if !order.NeededForEquality {
		order = wire.Order{}
	}
	var texts []string
	size := 0
	for _, value := range set {
		text, err := c.Literal(c.typ, order, value)
		if err != nil {
			return "", err
		}
		if text != nil {
			texts, size = append(texts, *text), size+len(*text)
		}
		if len(texts) > 1 && size > wire.MaxListBytes {
			return "", fmt.Errorf("pass at most %d bytes to In", wire.MaxListBytes)
		}
	}
	condition := s.In(c.term(0, order, false), texts)
	if len(texts) < len(set) {
		condition = "(" + condition + " OR " + c.isNull() + ")"
	}
	return condition, nil
}

func (s *Search) startsWith(c *Column, prefix string) (string, error) {
	text, ok := c.TextOf(c.typ, "x."+c.quoted())
	switch {
	case !ok:
		return "", fmt.Errorf("%s is stored as %s: use Prefix on a text column", c.typ, c.SQL)
	case len(prefix) > wire.MaxValueBytes:
		return "", fmt.Errorf("pass at most %d bytes", wire.MaxValueBytes)
	case wire.CheckText(prefix) != nil:
		return "", errors.New("pass valid UTF-8 without a zero byte")
	}
	return text + " ^@ " + s.Bind(prefix) + "::text", nil
}

func (s *Search) within(c *Column, b bounds) (string, error) {
	order, err := c.Order(c.typ)
	if err != nil {
		return "", err
	}
	if c.IsDocument() && order.Of("") == "" {
		return "", fmt.Errorf("%s has no order: compare another field that holds a number, a time or a string", c.typ)
	}
	term := c.term(0, order, false)
	var conditions []string
	for _, bound := range []struct {
		value          any
		name, operator string
	}{{b.Min, "Min", ">="}, {b.Above, "Above", ">"}, {b.Max, "Max", "<="}, {b.Below, "Below", "<"}} {
		switch text, err := c.Literal(c.typ, order, bound.value); {
		case err != nil:
			return "", fmt.Errorf("%s: %w", bound.name, err)
		case text == nil:
		case *text == "NaN" && c.SQL != "text":
			return "", fmt.Errorf("%s: pass a number, not NaN", bound.name)
		default:
			conditions = append(conditions, s.Compare(term, bound.operator, *text))
		}
	}
	switch {
	case conditions == nil:
		return "true", nil
	case c.IsDocument(): // a JSON null sorts above all values
		conditions = append(conditions, "NOT "+c.isNull())
	case c.SQL == "double precision": // so does NaN
		conditions = append(conditions, s.Compare(term, "<=", "Infinity"))
	}
	return strings.Join(conditions, " AND "), nil
}
