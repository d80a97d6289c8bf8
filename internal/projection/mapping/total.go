package mapping

import (
	"fmt"
	"reflect"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/projection/wire"
)

// sumField is the name under which errors blame the column of a sum.
const sumField = "column"

// Total is a query that counts rows, and may also add up one of their columns.
type Total struct {
	Args     []any
	TextPlan TextPlan
	// Rows is the number of rows, after [Total.Scan].
	Rows  int64
	where string
	// The remaining fields are zero for a count.
	sum    *wire.Sum
	column string
	target reflect.Value // the caller's variable
	result reflect.Value
}

// NewCount validates the conditions of a Query and translates them for t.
func NewCount(t *Table, q Query) (*Total, error) {
	var s Search
	where, err := s.where(t, q)
	if err != nil {
		return nil, err
	}
	s.chooseExecMode()
	return &Total{Args: s.Args, TextPlan: s.TextPlan, where: where}, nil
}

// NewSum is like [NewCount], and also adds up column for the variable that target points to.
func NewSum(t *Table, q Query, column string, target any) (*Total, error) {
	total, err := NewCount(t, q)
	if err != nil {
		return nil, err
	}
	i, err := t.column(sumField, column)
	if err != nil {
		return nil, err
	}
	c := &t.Columns()[i]
	sum, err := c.Sum(c.typ, "x."+c.quoted())
	if err != nil {
		return nil, &eventstore.InvalidError{Field: sumField, Value: column, Reason: "is not numeric", Remedy: err.Error()}
	}
	pointer := reflect.ValueOf(target)
	if pointer.Kind() != reflect.Pointer || pointer.IsNil() || !sum.Accepts(pointer.Type().Elem()) {
		return nil, &eventstore.InvalidError{
			Field: "total", Value: fmt.Sprintf("%T", target), Reason: fmt.Sprintf("cannot receive the sum of %q", column), Remedy: sum.Remedy(),
		}
	}
	total.sum = sum
	total.column = column
	total.target = pointer.Elem()
	return total, nil
}

// SQL returns the query on t, which must have the columns that the Total was made for. guard ends its FROM clause.
func (total *Total) SQL(t *Table, guard string) string {
	list := "count(*)"
	if total.sum != nil {
		list += ", " + total.sum.SQL
	}
	return "SELECT " + list + " FROM " + t.Quoted + " x" + guard + total.where
}

// Scan reads the result of the query and closes rows. It leaves the caller's variable alone, because the read may
// still be repeated or fail.
func (total *Total) Scan(rows pgx.Rows) error {
	targets := []any{&total.Rows}
	if total.sum != nil {
		targets = append(targets, total.sum.Target())
	}
	_, err := pgx.ForEachRow(rows, targets, func() error { return nil })
	if err != nil || total.sum == nil {
		return err
	}
	total.result = reflect.New(total.target.Type()).Elem()
	if !total.sum.Decode(total.result) {
		return &eventstore.InvalidError{
			Field: "total", Value: "*" + total.target.Type().String(), Reason: fmt.Sprintf("cannot hold the sum of %q exactly", total.column),
			Remedy: total.sum.WiderRemedy(),
		}
	}
	return nil
}

// Store sets the caller's variable to the sum that [Total.Scan] has read. It does nothing for a count.
func (total *Total) Store() {
	if total.sum != nil {
		total.target.Set(total.result)
	}
}
