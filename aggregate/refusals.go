package aggregate

import (
	"context"
	"errors"
	"fmt"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/safetext"
)

// Refusal is the option that [Refuses] returns. Pass it to [Define] for all commands of a type, or to one call of
// Handle or Transact.
type Refusal struct {
	code string
	err  error
}

// Refuses declares a domain error with which decisions refuse commands, and gives it a stable code. When a command with
// an idempotency key is refused, the code is stored with the outcome. A duplicate then gets a [*RefusedError] that has
// the code and matches err with [errors.Is]. Never change the meaning of a code. If several declarations match an
// error, the first one applies.
//
// Transact takes the code from its options or from the types of its members. For a duplicate it uses only its options,
// so pass the declaration to Transact as well.
//
// An inline projection can also refuse a command with a declared error. The append is rolled back, and the refusal is
// stored.
//
// Refuses panics if err is nil, or if code is empty or cannot be stored.
func Refuses(code string, err error) Refusal {
	if code == "" || err == nil {
		panic(fmt.Sprintf("aggregate: refuses %q, %v: pass an error and a code, for example \"insufficient_funds\"", code, err))
	}
	if len(code) > maxRefusalText || !safetext.Valid(code) {
		panic(fmt.Sprintf("aggregate: refuses %q: the code cannot be stored: use a short text", code))
	}
	return Refusal{code: code, err: err}
}

func (r Refusal) applyType(c *typeConfig)     { c.refusals = append(c.refusals, r) }
func (r Refusal) applyHandle(c *handleConfig) { c.refusals = append(c.refusals, r) }

// builtinRefusals are the refusals that apply to every command.
var builtinRefusals = []Refusal{{"aggregate.exists", ErrExists}}

// expireOperation is the operation under which [Expire] stores its outcome.
const expireOperation = "expire"

// Expire ensures that the command with an idempotency key is never executed. Later calls with the key return an
// [*ExpiredError]. A dispatcher calls it when the deadline of a queued command has passed. Pass the same key and
// options that the command would be executed with.
//
// If the key already has an outcome, that outcome stays, and the result has Repeated set. Its Kind is
// [eventstore.OutcomeExpired] if the key had already expired. If the command ran first, Kind is
// [eventstore.OutcomeDone] even after a refusal, and no other field is set; execute the command to get its outcome.
//
// It is safe to call Expire while the command is running. Exactly one of the two outcomes is stored.
func Expire(ctx context.Context, store eventstore.OnceAppender, key string, opts ...KeyOption) (eventstore.Outcome, error) {
	option := WithIdempotencyKey(key, opts...)
	k, err := newCommandKey(ctx, store, &option, expireOperation, nil)
	if err != nil {
		return eventstore.Outcome{}, err
	}
	stored, err := k.storeOutcome(ctx, Retry{}, eventstore.Outcome{Kind: eventstore.OutcomeExpired})
	if errors.Is(err, eventstore.ErrReusedKey) {
		return eventstore.Outcome{Kind: eventstore.OutcomeDone, Repeated: true}, nil
	}
	if err != nil {
		return eventstore.Outcome{}, fmt.Errorf("aggregate: expire: %w", err)
	}
	return stored, nil
}
