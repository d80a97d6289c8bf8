package book

import (
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/daybook-go/daybook/examples/ledger/account"
	"github.com/daybook-go/daybook/examples/ledger/entry"
	"github.com/daybook-go/daybook/examples/ledger/journal"
)

// RejectedError reports that an entry or a posting broke a rule. No part of the entry was written.
type RejectedError struct {
	// Line is the line of the posting or entry, or 0 if it was not read from a file.
	Line int
	// Account is empty if the rule concerns the whole entry.
	Account string
	// Err is the rule's error.
	Err error
}

// rejectedPrefix and the format of Error must not change: ParseRejection reads them from stored refusals.
const rejectedPrefix = "book: rejected"

// Error returns a text that [ParseRejection] can parse.
func (e *RejectedError) Error() string {
	text := rejectedPrefix
	if e.Line > 0 {
		text += fmt.Sprintf(": line %d", e.Line)
	}
	if e.Account != "" {
		text += fmt.Sprintf(": account %q", e.Account)
	}
	return text + ": " + e.Err.Error()
}

// Unwrap returns the rule's error.
func (e *RejectedError) Unwrap() error { return e.Err }

// wrapRejection wraps a rule's error in a *RejectedError. It returns other errors, and nil, unchanged.
func wrapRejection(line int, accountName string, err error) error {
	for _, rule := range ruleErrors {
		if errors.Is(err, rule) {
			return &RejectedError{Line: line, Account: accountName, Err: err}
		}
	}
	return err
}

var ruleErrors = []error{
	journal.ErrRule, entry.ErrNotRecorded, entry.ErrReversed, entry.ErrKeyUsed,
	account.ErrNotOpen, account.ErrBelowZero, account.ErrTooManyDigits, account.ErrOtherTerms, account.ErrYearClosed,
}

// Rejection is the parsed text of a [*RejectedError]. A stored refusal, or one from another process, is available only
// as text.
type Rejection struct {
	Line    int
	Account string
	// Rule is the rule's name. Detail describes the violation, and Remedy how to fix it.
	Rule, Detail, Remedy string
}

// ParseRejection parses the text of a [*RejectedError] for a rule of package account or entry. It returns false for any
// other text.
func ParseRejection(text string) (Rejection, bool) {
	var r Rejection
	rest, ok := strings.CutPrefix(text, rejectedPrefix+": ")
	if after, found := strings.CutPrefix(rest, "line "); found {
		digits, remainder, _ := strings.Cut(after, ": ")
		r.Line, _ = strconv.Atoi(digits)
		rest = remainder
	}
	if after, found := strings.CutPrefix(rest, "account "); found {
		quoted, err := strconv.QuotedPrefix(after)
		if err != nil {
			return Rejection{}, false
		}
		r.Account, _ = strconv.Unquote(quoted) // QuotedPrefix has validated it
		rest = strings.TrimPrefix(after[len(quoted):], ": ")
	}
	rest, found := strings.CutPrefix(rest, "rule ")
	if !ok || !found {
		return Rejection{}, false
	}
	// The rest is "NAME: summary: detail: remedy". The detail is optional.
	r.Rule, rest, _ = strings.Cut(rest, ": ")
	r.Detail = rest
	if i := strings.LastIndex(rest, ": "); i >= 0 {
		r.Detail, r.Remedy = rest[:i], rest[i+2:]
	}
	return r, true
}
