package eventstore

import (
	"slices"
	"strings"
	"unicode"

	"github.com/daybook-go/daybook/internal/evolution/upcast"
)

// maxPattern is the length limit of an AMQP binding key, in bytes.
const maxPattern = 255

// selectsType applies Types and Patterns to an event's type and to the types that it replaces.
func (r *Route) selectsType(name string, headers map[string]string) bool {
	selects := func(name string) bool {
		return slices.Contains(r.Types, name) || slices.ContainsFunc(r.Patterns, func(p string) bool { return matchPattern(p, name) })
	}
	return len(r.Types)+len(r.Patterns) == 0 || selects(name) || upcast.FindReplaced(name, headers, selects) != ""
}

// matchPattern reports whether name matches pattern, in O(len(pattern) × len(name)) time. After a mismatch it
// backtracks only to the latest "#", which can absorb any words that an earlier one could.
func matchPattern(pattern, name string) bool {
	p, n := 0, 0            // offsets of the next word in pattern and name; greater than the length at the end
	retryP, retryN := -1, 0 // the offsets to resume from after the latest "#"
	for n <= len(name) {
		want, nextP := wordAt(pattern, p)
		got, nextN := wordAt(name, n)
		switch {
		case want == "#":
			p, retryP, retryN = nextP, nextP, n
		case p <= len(pattern) && (want == "*" || want == got):
			p, n = nextP, nextN
		case retryP >= 0:
			_, retryN = wordAt(name, retryN)
			p, n = retryP, retryN
		default:
			return false
		}
	}
	for p <= len(pattern) {
		var want string
		if want, p = wordAt(pattern, p); want != "#" {
			return false
		}
	}
	return true
}

func wordAt(text string, offset int) (word string, next int) {
	word, _, _ = strings.Cut(text[min(offset, len(text)):], ".")
	return word, offset + len(word) + 1
}

func checkPattern(field, pattern string) error {
	for word := range strings.SplitSeq(pattern, ".") {
		var reason string
		switch {
		case word == "":
			reason = "has an empty word"
		case len(word) > 1 && strings.ContainsAny(word, "*#"):
			reason = "has a wildcard that is not a whole word"
		case strings.ContainsFunc(word, unicode.IsSpace):
			reason = "contains white space"
		case word == "+" || strings.ContainsAny(word, `>?,|[]{}\^`):
			reason = "uses another pattern syntax"
		default:
			continue
		}
		return &InvalidError{
			Field: field, Value: pattern, Reason: reason,
			Remedy: `join words, * (one word) and # (any number of words) with dots, as in "order.*.eu"; put exact names in Route.Types`,
		}
	}
	return checkSizedText(field, pattern, maxPattern, "use a shorter pattern")
}
