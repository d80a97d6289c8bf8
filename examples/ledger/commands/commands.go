package commands

import (
	"fmt"
	"strings"
	"unicode"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/examples/ledger/account"
	"github.com/daybook-go/daybook/examples/ledger/journal"
)

// PostEntry is the command that posts an entry. It opens any account that is not yet open.
type PostEntry struct {
	// Key is the caller's own reference for the entry; see [EntryKey]. If it is empty, the entry key derives from the
	// command's scope and idempotency key.
	Key         string    `json:"key,omitempty"`
	Date        string    `json:"date"`
	Description string    `json:"description"`
	Postings    []Posting `json:"postings"`
}

// Posting moves an amount into or out of an account. Amount is a string because many clients parse JSON numbers as
// floats.
type Posting struct {
	Account   string `json:"account"`
	Amount    string `json:"amount"`
	Commodity string `json:"commodity"`
}

// ReverseEntry is the command that reverses an entry.
type ReverseEntry struct {
	// Key identifies the entry to reverse.
	Key string `json:"key,omitempty"`
	// Date is the date of the reversal.
	Date string `json:"date"`
}

// OpenAccount is the command that opens an account with the given terms.
type OpenAccount struct {
	Name           string `json:"name"`
	NeverBelowZero bool   `json:"neverBelowZero"`
}

// ChangeTerms is the command that changes an account's terms.
type ChangeTerms struct {
	Name           string `json:"name,omitempty"`
	NeverBelowZero bool   `json:"neverBelowZero"`
}

// The command types and their stored names. Commands for the same account execute in the order in which they were sent.
// Entry commands are unordered.
var (
	PostEntryType    = bus.TypeOf[PostEntry]("ledger.post-entry", bus.EncodedAs(eventstore.JSON))
	ReverseEntryType = bus.TypeOf[ReverseEntry]("ledger.reverse-entry", bus.EncodedAs(eventstore.JSON))
	OpenAccountType  = bus.TypeOf[OpenAccount]("ledger.open-account", bus.EncodedAs(eventstore.JSON), bus.Target(OpenAccount.stream))
	ChangeTermsType  = bus.TypeOf[ChangeTerms]("ledger.change-terms", bus.EncodedAs(eventstore.JSON), bus.Target(ChangeTerms.stream))
)

func (c OpenAccount) stream() string { return account.Type.Stream(c.Name).String() }
func (c ChangeTerms) stream() string { return account.Type.Stream(c.Name).String() }

const maxKeyBytes = 200

// Validate returns a [*journal.RuleError] if the command is invalid in any state of the ledger. The error's Line is the
// posting's number, counted from 1.
func (c PostEntry) Validate() error {
	if len(c.Key) > maxKeyBytes || strings.ContainsFunc(c.Key, unicode.IsControl) {
		return ruleError(0, "key", c.Key, journal.RuleText, fmt.Sprintf("the key has more than %d bytes, or a control character", maxKeyBytes), "use a UUID or a number")
	}
	e, err := c.parse()
	if err != nil {
		return err
	}
	return journal.Check(e)
}

// Validate returns a [*journal.RuleError] if the date is invalid.
func (c ReverseEntry) Validate() error {
	_, err := parseDate(c.Date)
	return err
}

// Validate returns a [*journal.RuleError] if the account name is invalid.
func (c OpenAccount) Validate() error { return journal.CheckAccount(c.Name) }

// Validate returns a [*journal.RuleError] if the account name is invalid.
func (c ChangeTerms) Validate() error { return journal.CheckAccount(c.Name) }

// parse converts the command to a journal entry. Each posting's Line is its number, so that errors can identify it.
func (c PostEntry) parse() (journal.Entry, error) {
	date, err := parseDate(c.Date)
	if err != nil {
		return journal.Entry{}, err
	}
	if len(c.Postings) > journal.MaxPostings {
		return journal.Entry{}, ruleError(0, "postings", "", "few-postings",
			fmt.Sprintf("there are %d, more than %d", len(c.Postings), journal.MaxPostings), "split the entry")
	}
	if len(c.Description) > journal.MaxField {
		return journal.Entry{}, tooLongError(0, "description", c.Description)
	}
	e := journal.Entry{Date: date, Description: c.Description}
	for i, p := range c.Postings {
		amount, err := journal.ParseAmount(p.Amount)
		if err != nil {
			return journal.Entry{}, ruleError(i+1, "amount", p.Amount, "plain-number",
				"it is not a plain number of at most 19 digits", "write digits with at most one point, such as -1000.00")
		}
		if len(p.Commodity) > journal.MaxField {
			return journal.Entry{}, tooLongError(i+1, "commodity", p.Commodity)
		}
		e.Postings = append(e.Postings, journal.Posting{Line: i + 1, Account: p.Account, Amount: amount, Commodity: p.Commodity})
	}
	return e, nil
}

func parseDate(text string) (journal.Date, error) {
	date, err := journal.ParseDate(text)
	if err != nil {
		return date, ruleError(0, "date", text, "calendar", "it is not a valid date", "write it YYYY-MM-DD, such as 2012-02-29")
	}
	return date, nil
}

func tooLongError(line int, field, value string) error {
	return ruleError(line, field, value, "field-size", fmt.Sprintf("it has more than %d bytes", journal.MaxField), "shorten it")
}

func ruleError(line int, field, value, rule, detail, remedy string) error {
	return &journal.RuleError{Rule: rule, Line: line, Field: field, Value: journal.Shorten(value), Detail: detail, Remedy: remedy}
}
