package figures

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

type table struct {
	rows   []row
	bounds bool
}

type row struct {
	Figure
	label string // replaces the name, if set
}

type column struct {
	title string
	cell  func(row) string
}

func (t table) markdown() string {
	if len(t.rows) == 0 {
		return "None.\n"
	}
	machines := distinct(t.rows, func(r row) Machine { return r.Machine })
	columns := t.columns(machines)
	var out strings.Builder
	for _, c := range columns {
		fmt.Fprintf(&out, "| %s ", c.title)
	}
	fmt.Fprintf(&out, "|\n%s|\n", strings.Repeat("|---", len(columns)))
	for _, r := range t.rows {
		for _, c := range columns {
			fmt.Fprintf(&out, "| %s ", c.cell(r))
		}
		out.WriteString("|\n")
	}
	out.WriteString("\n")
	for i, m := range machines {
		if len(machines) == 1 {
			fmt.Fprintf(&out, "- Machine: %s\n", m)
		} else {
			fmt.Fprintf(&out, "- Machine %d: %s\n", i+1, m)
		}
	}
	if !t.bounds {
		fmt.Fprintf(&out, "- Command: `make figures ONLY=%s`\n", strings.Join(distinct(t.rows, row.Path), ","))
	}
	return out.String()
}

func (t table) columns(machines []Machine) []column {
	columns := []column{{"Measurement", row.title}, {"Baseline", row.baseline}, {"Median", row.median}, {"Range", row.spread}}
	if t.bounds {
		columns = slices.Insert(columns, 0, column{"Entry", func(r row) string { return "`" + r.Path() + "`" }})
		columns = append(columns, column{"Bound", row.verdict})
	}
	if len(machines) > 1 {
		columns = append(columns, column{"Machine", func(r row) string { return strconv.Itoa(slices.Index(machines, r.Machine) + 1) }})
	}
	return columns
}

// distinct returns the rows' values in the order of their first use.
func distinct[T comparable](rows []row, value func(row) T) []T {
	var values []T
	for _, r := range rows {
		if v := value(r); !slices.Contains(values, v) {
			values = append(values, v)
		}
	}
	return values
}

func (r row) title() string {
	if r.label != "" {
		return r.label
	}
	first, size := utf8.DecodeRuneInString(r.Name)
	return string(unicode.ToUpper(first)) + r.Name[size:]
}

func (r row) baseline() string { return cmp.Or(r.Against, "none") }

// unit leaves out the sign that only some of the ratios have.
func (r row) unit() string { return strings.TrimPrefix(r.Unit, "×") }

func (r row) median() string { return number(r.Measured) + r.unit() }

func (r row) spread() string {
	if len(r.Rounds) < 2 {
		return "one run"
	}
	return number(slices.Min(r.Rounds)) + "–" + number(slices.Max(r.Rounds))
}

func (r row) verdict() string {
	if !r.hasBound() {
		return "none"
	}
	bound := fmt.Sprintf("%s %g%s", r.sign(), r.Bound, r.unit())
	if !r.OK {
		return bound + ", **missed**"
	}
	return bound + ", met"
}

// number gives larger values fewer decimals, and separates thousands.
func number(v float64) string {
	switch {
	case v < 10:
		return fmt.Sprintf("%.2f", v)
	case v < 100:
		return fmt.Sprintf("%.1f", v)
	}
	digits := fmt.Sprintf("%.0f", v)
	for i := len(digits) - 3; i > 0; i -= 3 {
		digits = digits[:i] + "," + digits[i:]
	}
	return digits
}
