package journal

import (
	"errors"
	"fmt"
	"strings"

	"github.com/govalues/decimal"
)

var (
	errNotPlain = errors.New("journal: parse amount: not a plain number")
	errDigits   = fmt.Errorf("journal: parse amount: more than %d digits", decimal.MaxPrec)
)

// ParseAmount parses digits with an optional minus sign and at most one decimal point between them. It rejects
// exponents, thousands separators, a plus sign, spaces and more than 19 digits. It never rounds. Trailing zeros are
// kept if they fit.
func ParseAmount(s string) (decimal.Decimal, error) {
	whole, fraction, point := strings.Cut(strings.TrimPrefix(s, "-"), ".")
	if !allDigits(whole) || point && !allDigits(fraction) {
		return decimal.Decimal{}, errNotPlain
	}
	if d, err := decimal.ParseExact(s, len(fraction)); err == nil {
		return d, nil
	}
	// The decimal package rounds a long number unless it is given the scale, so pass the number of significant decimal
	// places.
	fraction = strings.TrimRight(fraction, "0")
	text := whole
	if fraction != "" {
		text += "." + fraction
	}
	if strings.HasPrefix(s, "-") {
		text = "-" + text
	}
	d, err := decimal.ParseExact(text, len(fraction))
	if err != nil {
		return decimal.Decimal{}, errDigits
	}
	return d, nil
}

func allDigits(s string) bool {
	return s != "" && !strings.ContainsFunc(s, func(r rune) bool { return r < '0' || r > '9' })
}

// CanonicalAmount returns the same text for equal values: 5, 5.0 and 5.00 are all "5". Zero has no sign.
func CanonicalAmount(d decimal.Decimal) string {
	return d.Trim(0).String()
}

// Add returns the exact sum of a and b, with the larger of their scales if that fits. It fails if the sum needs more
// than 19 digits, where decimal.Decimal.Add would round silently.
func Add(a, b decimal.Decimal) (decimal.Decimal, error) {
	sum, err := a.AddExact(b, max(a.Scale(), b.Scale()))
	if err == nil {
		return sum, nil
	}
	a, b = a.Trim(0), b.Trim(0)
	sum, err = a.AddExact(b, max(a.Scale(), b.Scale()))
	if err != nil {
		return decimal.Decimal{}, fmt.Errorf("journal: add %s and %s: the sum has more than %d digits", a, b, decimal.MaxPrec)
	}
	return sum, nil
}
