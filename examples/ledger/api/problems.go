package api

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/aggregate/commandhttp"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/examples/ledger/account"
	"github.com/daybook-go/daybook/examples/ledger/book"
	"github.com/daybook-go/daybook/examples/ledger/entry"
	"github.com/daybook-go/daybook/examples/ledger/journal"
)

// problems defines the ledger's own problem types. GET /problems lists them.
var problems = commandhttp.NewProblems("urn:daybook:ledger:",
	commandhttp.ProblemType{Name: "rule", Title: "The request breaks a rule", Remedy: "see rule and detail"},
	commandhttp.ProblemType{
		Name: "no-entry", Status: http.StatusNotFound, Title: "There is no such entry", Remedy: "use the key returned when the entry was posted",
		For: entry.ErrNotRecorded, Code: "entry-exists",
	},
	commandhttp.ProblemType{
		Name: "no-account", Status: http.StatusNotFound, Title: "There is no such account", Remedy: "open it, or look up its name in /balances",
	},
	commandhttp.ProblemType{
		Name: "reversed", Status: http.StatusConflict, Title: "The entry was already reversed", Remedy: "to restore the entry, reverse its reversal",
		For: entry.ErrReversed, Code: "reversed-once",
	},
	commandhttp.ProblemType{
		Name: "name-used", Status: http.StatusConflict, Title: "The key belongs to a different entry", Remedy: "post this entry with a new key",
		For: entry.ErrKeyUsed, Code: "key-once",
	},
	commandhttp.ProblemType{
		Name: "not-open", Title: "The account is not open", Remedy: "open it first", For: account.ErrNotOpen, Code: "account-open",
	},
	commandhttp.ProblemType{
		Name: "below-zero", Title: "The account never goes below zero", Remedy: "correct the amount, or post a deposit first",
		For: account.ErrBelowZero, Code: "never-below-zero",
	},
	commandhttp.ProblemType{
		Name: "too-many-digits", Title: "The account's amounts exceed 19 digits", Remedy: "continue in a new account",
		For: account.ErrTooManyDigits, Code: "exact-sums",
	},
	commandhttp.ProblemType{
		Name: "other-terms", Title: "The account is already open with different terms", Remedy: "keep its terms, or change them with PUT",
		For: account.ErrOtherTerms, Code: "open-once",
	},
	commandhttp.ProblemType{
		Name: "long-statement", Title: "The statement is too long for a response", Remedy: "print it with ledger statement, which has no limit",
	},
	commandhttp.ProblemType{
		Name: "stale", Title: "The read model does not include the entry yet",
		Remedy: "retry with the same token, or send Prefer: handling=lenient to accept stale balances; do not post again",
	},
	commandhttp.ProblemType{
		Name: "unavailable", Title: "The database is unavailable", Remedy: "send the same request again, with the same Idempotency-Key: it takes effect once",
	},
)

// problemKind returns the name of the problem type for a rule.
func problemKind(rule string) string {
	for _, t := range problems.Types() {
		if t.Code == rule && rule != "" {
			return t.Name
		}
	}
	return "rule"
}

// ruleProblem converts a validation error to a problem. It returns nil unless err is a *journal.RuleError.
func ruleProblem(err error) *commandhttp.Problem {
	var rule *journal.RuleError
	if !errors.As(err, &rule) {
		return nil
	}
	return &commandhttp.Problem{
		Kind: "rule", Field: fieldPath(rule.Line, rule.Field), Value: rule.Value, Rule: rule.Rule, Detail: rule.Detail, Remedy: rule.Remedy,
	}
}

// refusalProblem converts the text of a *book.RejectedError to a problem, and returns nil for any other text. It parses
// text because a stored refusal, or one from another process, is available only as text.
func refusalProblem(_, text string) *commandhttp.Problem {
	r, ok := book.ParseRejection(text)
	if !ok {
		return nil
	}
	p := &commandhttp.Problem{Kind: problemKind(r.Rule), Rule: r.Rule, Detail: r.Detail, Remedy: r.Remedy}
	if r.Account != "" {
		p.Field, p.Value = fieldPath(r.Line, "account"), commandhttp.Shorten(r.Account)
	}
	return p
}

// fieldPath returns the JSON path of a field. line is the posting's number, counted from 1, or 0 for a field of the
// entry.
func fieldPath(line int, name string) string {
	if line < 1 {
		return name
	}
	return fmt.Sprintf("postings[%d].%s", line-1, name)
}

// unavailableProblem returns the "unavailable" problem if err is a database failure that a retry may overcome. It
// returns nil for bugs, and for errors that have their own problem type.
func unavailableProblem(err error) *commandhttp.Problem {
	if eventstore.IsRetryable(err) {
		return nil
	}
	for _, other := range []error{
		eventstore.ErrUnknownType, eventstore.ErrInvalid, eventstore.ErrHistory, eventstore.ErrUnconfirmed, eventstore.ErrStreamNotFound,
		aggregate.ErrExists, aggregate.ErrRefused, aggregate.ErrMisuse, bus.ErrNoOperation, bus.ErrUnknownCommand, bus.ErrKeyUnused,
		context.Canceled, context.DeadlineExceeded,
	} {
		if errors.Is(err, other) {
			return nil
		}
	}
	var (
		decode   *eventstore.DecodeError
		panicked *bus.PanicError
		pg       *pgconn.PgError
	)
	if errors.As(err, &decode) || errors.As(err, &panicked) || errors.As(err, &pg) && !isTransient(pg.Code) {
		return nil
	}
	return &commandhttp.Problem{Kind: "unavailable", RetryAfter: unavailableRetryAfter, Err: err}
}

// isTransient reports whether a SQLSTATE code describes a temporary condition.
func isTransient(code string) bool {
	transient := []string{"08", "25006", "40", "53", "55P03", "57", "58"}
	return slices.ContainsFunc(transient, func(prefix string) bool { return strings.HasPrefix(code, prefix) })
}
