package table

import (
	"cmp"
	"regexp"
	"strconv"
	"strings"
)

// Number is a decimal number parsed from a field.
type Number struct {
	// Plain has only digits, an optional minus sign and an optional decimal point.
	Plain string
	// Mark is the decimal mark that the field uses or implies: '.', ',' or 0 for none.
	Mark byte
	// Ambiguous reports that the mark could also separate thousands, as in 1,250. Plain treats it as a decimal mark.
	Ambiguous bool
}

var (
	ungrouped = regexp.MustCompile(`^(\d*)(?:([.,])(\d+))?$`)
	// grouped matches digit groups, and has the same submatches as ungrouped. Commas may also form Indian groups, as in
	// 12,34,567.
	grouped    = regexp.MustCompile(`^([1-9]\d{0,2}(?:(?:\.\d{3})+|(?:,\d{3})+|(?:,\d\d)+,\d{3}|(?:[\p{Zs}'’]\d{3})+))(?:([.,])(\d+))?$`)
	scientific = regexp.MustCompile(`^(\d+)(?:([.,])(\d+))?[eE]([-+]?\d{1,2}|[-+]0\d\d)$`)
	ambiguous  = regexp.MustCompile(`^[1-9]\d{0,2}[.,]\d{3}$`)
	nonDigit   = regexp.MustCompile(`\D`)
)

// ParseNumber reads a number with either decimal mark and optional digit groups. A negative number is written -5, 5-
// or (5). It may have an exponent, as in 9.7881E+02, unless a spreadsheet has probably dropped some of its digits.
func ParseNumber(field string) (Number, bool) {
	sign, s := cutSign(strings.ReplaceAll(strings.TrimSpace(field), "\u2212", "-"))
	if m := scientific.FindStringSubmatch(s); m != nil {
		return expand(sign, m[1], m[2], m[3], m[4])
	}
	m := ungrouped.FindStringSubmatch(s)
	if m == nil {
		m = grouped.FindStringSubmatch(s)
	}
	if m == nil || s == "" {
		return Number{}, false
	}
	whole, mark, fraction := cmp.Or(m[1], "0"), m[2], m[3]
	n := Number{Plain: sign + nonDigit.ReplaceAllString(whole, ""), Ambiguous: ambiguous.MatchString(s)}
	switch {
	case mark != "" && strings.Contains(whole, mark):
		return Number{}, false
	case mark != "":
		n.Plain, n.Mark = n.Plain+"."+fraction, mark[0]
	case strings.Contains(whole, ","):
		n.Mark = '.'
	case strings.Contains(whole, "."):
		n.Mark = ','
	}
	return n, true
}

// generalDigits is the length of the longest whole number that a spreadsheet saves in full by default. A longer number
// is rounded to a few digits and an exponent.
const generalDigits = 11

// expand moves the decimal mark of a mantissa by its exponent.
func expand(sign, whole, mark, fraction, exponent string) (Number, bool) {
	shift, _ := strconv.Atoi(exponent) // at most three digits
	digits, point := whole+fraction, len(whole)+shift
	if point > len(digits) && point > generalDigits {
		return Number{}, false
	}
	digits = strings.Repeat("0", max(0, -point)) + digits + strings.Repeat("0", max(0, point-len(digits)))
	point = max(0, point)
	n := Number{Plain: sign + cmp.Or(strings.TrimLeft(digits[:point], "0"), "0")}
	if fraction = strings.TrimRight(digits[point:], "0"); fraction != "" {
		n.Plain += "." + fraction
	}
	if mark != "" {
		n.Mark = mark[0]
	}
	return n, true
}

func cutSign(s string) (sign, digits string) {
	switch {
	case strings.HasPrefix(s, "-"):
		return "-", s[1:]
	case strings.HasSuffix(s, "-"):
		return "-", s[:len(s)-1]
	case strings.HasPrefix(s, "(") && strings.HasSuffix(s, ")"):
		return "-", s[1 : len(s)-1]
	}
	return "", strings.TrimPrefix(s, "+")
}

// Integer returns the sign and digits of a number that is unambiguously whole, such as 12 or 12.0.
func (n Number) Integer() (string, bool) {
	whole, fraction, _ := strings.Cut(n.Plain, ".")
	return whole, whole != "" && !n.Ambiguous && strings.Trim(fraction, "0") == ""
}
