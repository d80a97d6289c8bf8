package account

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/govalues/decimal"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/examples/ledger/journal"
)

// Errors for the rules of an account. Each text begins with the rule's name, which book.ParseRejection extracts.
var (
	ErrNotOpen       = errors.New("rule account-open: the account is not open")
	ErrBelowZero     = errors.New("rule never-below-zero: the account never goes below zero")
	ErrTooManyDigits = fmt.Errorf("rule exact-sums: the account's amounts exceed %d digits", decimal.MaxPrec)
	ErrOtherTerms    = errors.New("rule open-once: the account is already open with different terms")
	ErrYearClosed    = errors.New("rule year-open: the year is closed")
)

// Refusals maps each rule's error to the code that is stored in a command's outcome.
var Refusals = []aggregate.Refusal{
	aggregate.Refuses("account-open", ErrNotOpen),
	aggregate.Refuses("never-below-zero", ErrBelowZero),
	aggregate.Refuses("exact-sums", ErrTooManyDigits),
	aggregate.Refuses("open-once", ErrOtherTerms),
	aggregate.Refuses("year-open", ErrYearClosed),
}

// Event is implemented by all account events.
//
//sumtype:decl
type Event interface{ accountEvent() }

// Opened records that the account was opened and accepts postings.
type Opened struct {
	NeverBelowZero bool
}

// Posted records that an entry moved an amount into the account, or out of it if the amount is negative.
type Posted struct {
	// Entry and Description are the entry's key and description. Date is the posting's own date, or else the entry's.
	Entry       string
	Date        journal.Date
	Description string
	Amount      decimal.Decimal
	Commodity   string
}

// TermsChanged records new terms, which apply to later postings.
type TermsChanged struct {
	NeverBelowZero bool
}

func (Opened) accountEvent()       {}
func (Posted) accountEvent()       {}
func (TermsChanged) accountEvent() {}

// Type defines the account aggregate. An account's ID is its full name, such as "assets:cash".
//
// No event is declared with aggregate.Unaffected, although most accounts could take postings in any order. The
// declaration would apply to every account. A posting depends on the earlier ones if the account must not go below
// zero, or if its turnover is close to the limit of 19 digits.
var Type = aggregate.Define("account", Account.Evolve, Events, aggregate.StartsOverAt[CarriedForward]())

// Events is the catalog of account events and their stored names.
var Events = eventstore.NewCatalog(
	eventstore.TypeOf[Opened]("account.opened"),
	eventstore.TypeOf[Posted]("account.posted"),
	eventstore.TypeOf[TermsChanged]("account.terms-changed"),
	eventstore.TypeOf[YearClosed]("account.year-closed"),
	eventstore.TypeOf[CarriedForward]("account.carried-forward"))

// Account is the state of the account aggregate.
type Account struct {
	Open           bool
	NeverBelowZero bool
	// ClosedYear is the last year that is closed to postings, or 0.
	ClosedYear int
	// Holdings is keyed by commodity.
	Holdings map[string]Holding
}

// Holding is an account's totals in one commodity.
type Holding struct {
	// Balance is the sum of all amounts.
	Balance decimal.Decimal
	// Turnover is the sum of the absolute amounts. No sum of a subset of the postings can exceed it.
	Turnover decimal.Decimal
}

// Evolve folds an event into the state.
func (a Account) Evolve(e Event) Account {
	switch e := e.(type) {
	case Opened:
		a.Open, a.NeverBelowZero = true, e.NeverBelowZero
	case Posted:
		if a.Holdings == nil {
			a.Holdings = make(map[string]Holding)
		}
		// The error is ignored because Post.Decide computed the same sum before the event was stored.
		a.Holdings[e.Commodity], _ = a.Holdings[e.Commodity].plus(e.Amount)
	case TermsChanged:
		a.NeverBelowZero = e.NeverBelowZero
	case YearClosed:
		a.ClosedYear = e.Year
	case CarriedForward:
		a = e.Account
	}
	return a
}

// Open is the command that opens an account.
type Open struct {
	// NeverBelowZero forbids a negative balance in any commodity.
	NeverBelowZero bool
}

// Decide opens the account. If it is already open with the same terms, Decide succeeds without an event.
func (c Open) Decide(a Account) ([]Event, error) {
	switch {
	case !a.Open:
		return []Event{Opened(c)}, nil
	case a.NeverBelowZero != c.NeverBelowZero:
		return nil, fmt.Errorf("%w: keep its terms, or use another account", ErrOtherTerms)
	}
	return nil, nil
}

// ChangeTerms is the command that changes an account's terms.
type ChangeTerms struct {
	// NeverBelowZero forbids a negative balance in any commodity.
	NeverBelowZero bool
}

// Decide changes the terms, unless a current balance violates the new ones. If the terms are unchanged, it succeeds
// without an event.
func (c ChangeTerms) Decide(a Account) ([]Event, error) {
	switch {
	case !a.Open:
		return nil, fmt.Errorf("%w: open it first", ErrNotOpen)
	case a.NeverBelowZero == c.NeverBelowZero:
		return nil, nil
	}
	if c.NeverBelowZero {
		for _, commodity := range slices.Sorted(maps.Keys(a.Holdings)) {
			if balance := a.Holdings[commodity].Balance; balance.IsNeg() {
				return nil, fmt.Errorf("%w: it holds %s %s: cover the negative balance first", ErrBelowZero, balance, commodity)
			}
		}
	}
	return []Event{TermsChanged(c)}, nil
}

// Post is the command that applies one posting of an entry to an account.
type Post struct {
	Entry       string
	Date        journal.Date
	Description string
	Amount      decimal.Decimal
	Commodity   string
}

// Decide posts the amount if the rules of the account allow it.
func (c Post) Decide(a Account) ([]Event, error) {
	if !a.Open {
		return nil, fmt.Errorf("%w: open it first", ErrNotOpen)
	}
	if a.ClosedYear > 0 && c.Date.Year <= a.ClosedYear {
		return nil, fmt.Errorf("%w: the posting is dated %s: date it after %d", ErrYearClosed, c.Date, a.ClosedYear)
	}
	before := a.Holdings[c.Commodity]
	after, err := before.plus(c.Amount)
	if err != nil {
		return nil, fmt.Errorf("%w: continue in a new account", ErrTooManyDigits)
	}
	if a.NeverBelowZero && after.Balance.IsNeg() {
		return nil, fmt.Errorf("%w: a posting of %s to a balance of %s %s would leave %s: correct the amount, or post a deposit first",
			ErrBelowZero, c.Amount, before.Balance, c.Commodity, after.Balance)
	}
	return []Event{Posted(c)}, nil
}

// plus returns the holding after amount is posted. It fails if a sum would have to be rounded.
func (h Holding) plus(amount decimal.Decimal) (Holding, error) {
	size := amount.Abs().Trim(0) // hledger pads amounts with zeros, which need no room in a sum
	turnover, err := h.Turnover.AddExact(size, max(h.Turnover.Scale(), size.Scale()))
	if err != nil {
		return h, err
	}
	balance, err := journal.Add(h.Balance, amount)
	return Holding{Balance: balance, Turnover: turnover}, err
}
