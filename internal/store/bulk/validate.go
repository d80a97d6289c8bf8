package bulk

import (
	"cmp"
	"fmt"
	"math"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/safetext"
)

// Validator checks an operator's input. Its value is the prefix of its errors, which wrap [eventstore.InvalidError].
// Combine checks with [cmp.Or] to report the first failure.
type Validator string

// Invalid returns the error for a field's value.
func (v Validator) Invalid(field string, value any, reason, remedy string) error {
	return fmt.Errorf("%s: %w", v, &eventstore.InvalidError{Field: field, Value: fmt.Sprint(value), Reason: reason, Remedy: remedy})
}

// That returns [Validator.Invalid] unless ok.
func (v Validator) That(ok bool, field string, value any, reason, remedy string) error {
	if ok {
		return nil
	}
	return v.Invalid(field, value, reason, remedy)
}

// Text requires text that PostgreSQL can store, of at most limit bytes. Limit 0 means any length.
func (v Validator) Text(field, text string, limit int, remedy string) error {
	if limit > 0 && len(text) > limit {
		return v.Invalid(field, text, fmt.Sprintf("has %d bytes, more than %d", len(text), limit), remedy)
	}
	return v.That(safetext.Valid(text), field, text, "has a zero byte, or is not UTF-8", remedy)
}

// Required is like [Validator.Text], and also rejects empty text.
func (v Validator) Required(field, text string, limit int, remedy string) error {
	return cmp.Or(v.That(text != "", field, text, "is empty", remedy), v.Text(field, text, limit, remedy))
}

// Limit checks a page size.
func (v Validator) Limit(limit int) error {
	return v.That(limit >= 0 && limit <= MaxLimit, "Filter.Limit", limit, fmt.Sprintf("is not between 1 and %d", MaxLimit), "request smaller pages, and continue with Filter.After")
}

// Plan checks the fields Rate and Expect of the named struct. A rate below the minimum would overflow due times.
func (v Validator) Plan(name, items string, rate float64, expect int) error {
	return cmp.Or(
		v.That(rate == 0 || rate >= 1e-6 && !math.IsInf(rate, 0), name+".Rate", rate, "is not a valid rate",
			"set it to at least 0.000001 "+items+" per second, or to 0 for no limit"),
		v.That(expect >= 0, name+".Expect", expect, "is negative", "set it to the expected number of "+items+", or to 0 to accept any number"))
}
