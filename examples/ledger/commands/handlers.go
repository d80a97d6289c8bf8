package commands

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"regexp"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/examples/ledger/account"
	"github.com/daybook-go/daybook/examples/ledger/book"
	"github.com/daybook-go/daybook/examples/ledger/entry"
)

// Receipt is the result of [PostEntry] and [ReverseEntry].
type Receipt struct {
	// Key identifies the posted entry. For ReverseEntry, that is the reversal.
	Key string `json:"key"`
	// Already is true if an equal entry existed under the key and nothing was written.
	Already bool `json:"already,omitempty"`
}

// Terms is the result of [OpenAccount] and [ChangeTerms].
type Terms struct {
	Name           string `json:"name"`
	NeverBelowZero bool   `json:"neverBelowZero"`
}

type handlers struct{ ledger *book.Book }

func (h handlers) post(ctx context.Context, w *aggregate.Work, c PostEntry) (Receipt, error) {
	content, err := c.parse()
	if err != nil {
		return Receipt{}, err
	}
	key := EntryKey(c.Key)
	if c.Key == "" {
		command, _ := bus.CommandFrom(ctx) // always present in a handler
		key = commandKey(command.Scope, command.Key)
	}
	already, err := h.ledger.PostIn(w, key, content)
	return Receipt{Key: key, Already: already}, err
}

func (h handlers) reverse(_ context.Context, w *aggregate.Work, c ReverseEntry) (Receipt, error) {
	date, err := parseDate(c.Date)
	if err != nil {
		return Receipt{}, err
	}
	return Receipt{Key: entry.ReversalKey(c.Key)}, h.ledger.ReverseIn(w, c.Key, date)
}

func (h handlers) open(ctx context.Context, c OpenAccount) (bus.Reply, error) {
	result, err := h.ledger.Open(ctx, c.Name, account.Open{NeverBelowZero: c.NeverBelowZero})
	return termsReply(c.Name, result, err), err
}

func (h handlers) changeTerms(ctx context.Context, c ChangeTerms) (bus.Reply, error) {
	result, err := h.ledger.ChangeTerms(ctx, c.Name, account.ChangeTerms{NeverBelowZero: c.NeverBelowZero})
	return termsReply(c.Name, result, err), err
}

func termsReply(name string, result aggregate.Result[account.Account], err error) bus.Reply {
	return bus.Reply{
		Refused: isRefusal(err), Result: Terms{Name: name, NeverBelowZero: result.State.NeverBelowZero},
		Stream: account.Type.Stream(name), Version: result.Version,
		Token: result.Token, Repeated: result.Repeated, Attempts: result.Attempts,
	}
}

// isRefusal reports whether err is a refusal by a rule rather than a failure.
func isRefusal(err error) bool {
	var rejected *book.RejectedError
	return errors.As(err, &rejected)
}

var entryKeyPattern = regexp.MustCompile(`^[0-9a-f]{64}$`)

// IsEntryKey reports whether text has the form of an entry key: 64 lower-case hexadecimal digits.
func IsEntryKey(text string) bool { return entryKeyPattern.MatchString(text) }

// EntryKey returns the entry key for a caller's own reference. A name that is already an entry key is returned
// unchanged, and any other name is hashed.
func EntryKey(name string) string {
	if IsEntryKey(name) {
		return name
	}
	return digest("daybook-ledger-posted-1:" + name)
}

// commandKey derives an entry key from a command's scope and idempotency key. A repeat that arrives after the outcome
// has expired finds the entry and writes nothing.
func commandKey(scope, key string) string {
	return digest(fmt.Sprintf("daybook-ledger-command-1:%d:%s%s", len(scope), scope, key))
}

func digest(text string) string {
	sum := sha256.Sum256([]byte(text))
	return hex.EncodeToString(sum[:])
}
