package journal

import (
	"strings"

	"github.com/govalues/decimal"
)

// Entry is a journal entry: a dated transaction that consists of postings to accounts.
type Entry struct {
	// Line is the line of the entry's first row, counted from 1; 0 when the
	// entry was not read from a file.
	Line int
	// Index is the entry's txnidx. It is unique only within one export, and is not part of the entry's key.
	Index string
	// Date is the entry's own date, not the time of the import.
	Date Date
	// Description is free text and may be empty.
	Description string
	// PaddedKey is the key that earlier releases gave an entry with spaces around its description or a commodity, or
	// with a decomposed accent. Read sets it for such an entry only.
	PaddedKey string
	// Postings are in file order.
	Postings []Posting
	// AsIs exempts the entry from RuleZeroSum, RuleBothSides and RuleCommodity.
	// An export omits costs, so a valid entry such as a stock split can look
	// unbalanced. AsIs is not part of the entry's key.
	AsIs bool
}

// Posting moves an amount of one commodity into an account, or out of it when
// the amount is negative.
type Posting struct {
	// Line is the line on which the posting's row begins; 0 when it was not
	// read from a file.
	Line int
	// Account is the full name, such as "assets:bank".
	Account string
	// Amount has as many decimal places as in the file.
	Amount decimal.Decimal
	// Commodity is a currency, a share, hours, or empty for a bare number.
	Commodity string
	// Kind says whether the posting is real or virtual. Account excludes the brackets of a virtual posting.
	Kind Kind
	// Date is the posting's own date, or zero if the entry's date applies. It
	// is not part of the entry's key.
	Date Date
}

// Mixed reports whether the entry moves more than one commodity. It ignores postings with a zero amount. Otherwise,
// adding "0.00 USD" would exempt an unbalanced entry in euros from RuleZeroSum.
func (e Entry) Mixed() bool {
	first, seen := "", false
	for _, p := range e.Postings {
		switch {
		case p.Amount.IsZero():
		case !seen:
			first, seen = p.Commodity, true
		case p.Commodity != first:
			return true
		}
	}
	return false
}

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
