package journal

import "strings"

// Kind distinguishes real postings from hledger's virtual postings. All kinds count toward balances.
type Kind string

// The kinds of postings. The values are stored.
const (
	// Real postings balance each other.
	Real Kind = ""
	// BalancedVirtual postings, written [account], balance each other.
	BalancedVirtual Kind = "balanced-virtual"
	// Virtual postings, written (account), need not balance.
	Virtual Kind = "virtual"
)

var brackets = map[Kind][2]string{BalancedVirtual: {"[", "]"}, Virtual: {"(", ")"}}

// cutBrackets splits an account field into name and kind.
func cutBrackets(field string) (string, Kind) {
	for kind, pair := range brackets {
		if strings.HasPrefix(field, pair[0]) && strings.HasSuffix(field, pair[1]) {
			return field[1 : len(field)-1], kind
		}
	}
	return field, Real
}

// bracketed is the inverse of cutBrackets.
func (p Posting) bracketed() string {
	pair := brackets[p.Kind]
	return pair[0] + p.Account + pair[1]
}
