package journal

import (
	"fmt"
	"math/big"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/govalues/decimal"
	"golang.org/x/text/unicode/norm"
)

// The rule names used in [RuleError]. They are stable, so programs may compare them.
const (
	// RulePostings requires at least one posting. A single zero posting is valid: hledger prints one for an entry that
	// only asserts a balance.
	RulePostings = "has-postings"
	// RuleAccount requires an account name of 1 to MaxAccount bytes, without surrounding spaces.
	RuleAccount = "account-name"
	// RuleText requires the description, account and commodity to be UTF-8 without control characters.
	RuleText = "plain-text"
	// RuleZeroSum requires the postings of a single-commodity entry to sum to exactly zero.
	RuleZeroSum = "zero-sum"
	// RuleBothSides requires an entry that mixes commodities to have a positive and a negative posting. Each commodity
	// need not sum to zero, because the entry may be an exchange and the rows carry no price.
	RuleBothSides = "both-sides"
	// RuleCommodity forbids spaces around a commodity, and balancing two spellings of one commodity against each other,
	// such as "eur" against "EUR".
	RuleCommodity = "commodity-name"
)

// MaxAccount is the maximum length of an account name, in bytes.
const MaxAccount = 400

// Check returns a [*RuleError] for the first rule that the entry breaks, or nil. It is a pure function. A posting with
// a zero amount is valid, and the rules about amounts ignore it. [Real] and [BalancedVirtual] postings balance
// separately.
func Check(e Entry) error {
	if len(e.Postings) == 0 {
		return &RuleError{Rule: RulePostings, Line: e.Line, Field: "postings", Detail: "the entry has no posting", Remedy: "add its postings or remove it"}
	}
	if err := checkText("description", e.Description, e.Line); err != nil {
		return err
	}
	for _, p := range e.Postings {
		if err := checkAccount(p); err != nil {
			return err
		}
		if err := checkText("commodity", p.Commodity, p.Line); err != nil {
			return err
		}
	}
	if e.AsIs {
		return nil
	}
	if err := checkCommodities(e); err != nil {
		return err
	}
	if err := checkBalance(e, Real); err != nil {
		return err
	}
	return checkBalance(e, BalancedVirtual)
}

// checkBalance checks the postings of one kind.
func checkBalance(e Entry, kind Kind) error {
	e.Postings = slices.DeleteFunc(slices.Clone(e.Postings), func(p Posting) bool { return p.Kind != kind })
	if e.Mixed() {
		return checkBothSides(e)
	}
	return checkZeroSum(e)
}

// CheckAccount returns a [*RuleError] if name is not a valid account name.
func CheckAccount(name string) error { return checkAccount(Posting{Account: name}) }

func checkAccount(p Posting) error {
	fault := ""
	switch {
	case strings.TrimSpace(p.Account) == "":
		fault = "the account has no name"
	case len(p.Account) > MaxAccount:
		fault = fmt.Sprintf("the account name \"%s\" has %d bytes", Shorten(p.Account), len(p.Account))
	case strings.TrimSpace(p.Account) != p.Account:
		fault = fmt.Sprintf("the account name \"%s\" has space around it", Shorten(p.Account))
	default:
		return checkText("account", p.Account, p.Line)
	}
	return &RuleError{Rule: RuleAccount, Line: p.Line, Field: "account", Value: Shorten(p.Account), Detail: fault,
		Remedy: fmt.Sprintf("give the account a name of 1 to %d bytes, such as assets:bank", MaxAccount)}
}

func checkText(field, s string, line int) error {
	if utf8.ValidString(s) && strings.IndexFunc(s, unicode.IsControl) < 0 {
		return nil
	}
	return &RuleError{Rule: RuleText, Line: line, Field: field, Value: Shorten(s),
		Detail: fmt.Sprintf("the %s \"%s\" has a control character or is not UTF-8", field, Shorten(s)),
		Remedy: "write it as one line of plain text"}
}

func checkZeroSum(e Entry) error {
	sum, commodity := new(big.Int), ""
	for _, p := range e.Postings {
		if !p.Amount.IsZero() {
			commodity = p.Commodity
		}
		sum.Add(sum, toUnits(p.Amount))
	}
	if sum.Sign() == 0 {
		return nil
	}
	total := strings.TrimSpace(formatUnits(sum) + " " + Shorten(commodity))
	return &RuleError{Rule: RuleZeroSum, Line: e.Line, Field: "postings", Value: total,
		Detail: fmt.Sprintf("the %d postings sum to %s", len(e.Postings), total),
		Remedy: "correct an amount or add the missing posting, so that they sum to zero"}
}

func checkBothSides(e Entry) error {
	above, below := 0, 0
	for _, p := range e.Postings {
		switch p.Amount.Sign() {
		case 1:
			above++
		case -1:
			below++
		}
	}
	if above > 0 && below > 0 {
		return nil
	}
	missing := "below"
	if above == 0 {
		missing = "above"
	}
	return &RuleError{Rule: RuleBothSides, Line: e.Line, Field: "postings",
		Detail: "the entry mixes commodities and no posting is " + missing + " zero",
		Remedy: "add a posting for the other side of the exchange"}
}

// toUnits returns d as an integer multiple of 10^-19. Sums of these are exact and cannot overflow, so the order of the
// postings does not matter.
func toUnits(d decimal.Decimal) *big.Int {
	n := new(big.Int).SetUint64(d.Coef())
	n.Mul(n, new(big.Int).Exp(big.NewInt(10), big.NewInt(int64(decimal.MaxScale-d.Scale())), nil))
	if d.IsNeg() {
		n.Neg(n)
	}
	return n
}

func formatUnits(n *big.Int) string {
	digits := fmt.Sprintf("%0*s", decimal.MaxScale+1, new(big.Int).Abs(n).String())
	whole, fraction := digits[:len(digits)-decimal.MaxScale], strings.TrimRight(digits[len(digits)-decimal.MaxScale:], "0")
	if fraction != "" {
		whole += "." + fraction
	}
	if n.Sign() < 0 {
		return "-" + whole
	}
	return whole
}

// checkCommodities refuses misspelled commodities, which would otherwise pass as an exchange.
func checkCommodities(e Entry) error {
	refuse := func(p Posting, fault string) error {
		return &RuleError{Rule: RuleCommodity, Line: p.Line, Field: "commodity", Value: Shorten(p.Commodity),
			Detail: fmt.Sprintf("the commodity \"%s\" %s", Shorten(p.Commodity), fault),
			Remedy: "spell a commodity the same way everywhere, without space around it"}
	}
	exact, folded := commoditySums{}, commoditySums{}
	for _, p := range e.Postings {
		if strings.TrimSpace(p.Commodity) != p.Commodity {
			return refuse(p, "has space around it")
		}
		exact.add(p.Commodity, p)
		folded.add(foldCommodity(p.Commodity), p)
	}
	// Similar names at a rate other than 1:1 are a real exchange, such as GBp for GBP.
	for _, p := range e.Postings {
		if exact[p.Commodity].Sign() != 0 && folded[foldCommodity(p.Commodity)].Sign() == 0 {
			return refuse(p, "is spelled differently in another posting of the entry")
		}
	}
	return nil
}

func foldCommodity(name string) string {
	return strings.TrimSuffix(strings.ToLower(norm.NFKC.String(name)), ".")
}

// commoditySums totals the postings by commodity, in the units of toUnits.
type commoditySums map[string]*big.Int

func (s commoditySums) add(name string, p Posting) {
	if s[name] == nil {
		s[name] = new(big.Int)
	}
	s[name].Add(s[name], toUnits(p.Amount))
}
