package journal

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/govalues/decimal"
	"golang.org/x/text/unicode/norm"

	"github.com/daybook-go/daybook/examples/shared/table"
)

// parseTxnidx parses a row's txnidx, which hledger always prints as a number. Requiring a number keeps the set of seen
// values small.
func parseTxnidx(row table.Row) (uint64, error) {
	n, _ := table.ParseNumber(row.Get("txnidx"))
	digits, whole := n.Integer()
	number, err := strconv.ParseUint(digits, 10, 64)
	if err != nil || !whole || strings.HasPrefix(row.Get("txnidx"), "+") {
		return 0, row.Invalid("txnidx", "not a whole number", "number the entries, the same number in each row of an entry")
	}
	return number, nil
}

// textOf returns a field with its accents composed. Editors and operating systems differ in the form that they write.
func textOf(row table.Row, column string) string { return norm.NFC.String(row.Get(column)) }

// addRow appends a row's posting to e. The first row also sets the date and description.
func (s *rowSource) addRow(e *Entry, row table.Row) error {
	date, err := s.parseDate(row)
	if err != nil {
		return err
	}
	description := strings.ReplaceAll(textOf(row, "description"), "\t", " ") // hledger allows tabs here
	const agree = "rows with the same txnidx are one entry: make them agree, or give each entry its own txnidx"
	switch {
	case len(e.Postings) == 0:
		e.Date, e.Description = date, strings.Clone(description)
	case len(e.Postings) >= MaxPostings:
		return &table.Error{
			Line:   row.Line,
			Reason: fmt.Sprintf("the entry that began at line %d has more than %d postings", e.Line, MaxPostings),
			Remedy: "split it into several entries, or give each entry its own txnidx",
		}
	case date != e.Date:
		return row.Invalid("date", fmt.Sprintf("differs from %s at line %d", e.Date, e.Line), agree)
	case description != e.Description:
		return row.Invalid("description", fmt.Sprintf("differs from %q at line %d", Shorten(e.Description), e.Line), agree)
	}
	p := Posting{Line: row.Line, Commodity: strings.Clone(textOf(row, "commodity"))}
	p.Account, p.Kind = cutBrackets(strings.Clone(textOf(row, "account")))
	if p.Amount, err = s.parseAmount(row); err != nil {
		return err
	}
	var ok bool
	if p.Date, ok = postingDate(row.Get("posting-comment"), date.Year); !ok {
		return row.Invalid("posting-comment", "the posting's date is not a valid date", "write it date:YYYY-MM-DD")
	}
	e.Postings = append(e.Postings, p)
	return nil
}

func (s *rowSource) parseAmount(row table.Row) (decimal.Decimal, error) {
	invalid := func(reason, remedy string) (decimal.Decimal, error) {
		return decimal.Decimal{}, row.Invalid("amount", reason, remedy)
	}
	n, ok := table.ParseNumber(row.Get("amount"))
	switch {
	case row.Get("amount") == "":
		return invalid("the amount is empty", "write it, or let hledger fill it in: hledger print -x -O csv")
	case !ok:
		return invalid("not a plain number", "write all its digits and no unit, such as -1000.00")
	case n.Ambiguous && !s.isDecimalMark(n.Mark, row):
		return invalid(fmt.Sprintf("ambiguous: %q may be a decimal mark or separate thousands", n.Mark),
			fmt.Sprintf("write %s or %s0", strings.Replace(n.Plain, ".", "", 1), n.Plain))
	}
	amount, err := ParseAmount(n.Plain)
	if err != nil {
		return invalid(fmt.Sprintf("the number has more than %d digits", decimal.MaxPrec), "round it in the journal, or split the posting")
	}
	return amount, nil
}

func (s *rowSource) parseDate(row table.Row) (Date, error) {
	const remedy = "write it YYYY-MM-DD, such as 2012-02-29"
	dayFirst, monthFirst := dateReadings(row.Get("date"))
	switch {
	case dayFirst.IsZero() && monthFirst.IsZero():
		return Date{}, row.Invalid("date", invalidDateReason(row.Get("date")), remedy)
	case monthFirst.IsZero() || monthFirst == dayFirst:
		return dayFirst, nil
	case dayFirst.IsZero():
		return monthFirst, nil
	}
	s.lookAhead()
	switch dotted := strings.Count(row.Get("date"), ".") == 2; {
	case !s.monthFirst && (s.dayFirst || dotted):
		return dayFirst, nil
	case s.monthFirst && !s.dayFirst && !dotted:
		return monthFirst, nil
	}
	return Date{}, row.Invalid("date", fmt.Sprintf("ambiguous: it may be %s or %s, and the other dates do not settle it", dayFirst, monthFirst), remedy)
}
