package bus

import (
	"time"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/base/sentinel"
)

// maxCode is the length of the longest code that an operation stores, in bytes.
const maxCode = 200

// Refuse marks a handler's error as a refusal: the command had no effect, and repeating it would not help. A declined
// card is an example. The command is not retried, and a saga compensates without undoing the refused step.
//
// code is a short, stable name for the reason, such as "card_declined", and becomes Reply.Code. It is cut to 200 bytes
// of valid text. The result wraps err and has the same text. Refuse returns nil if err is nil.
//
// The error of an aggregate's decision is already a refusal. So is a handler's error that [aggregate.Refuses] declares,
// except in the function of a saga.Call. That declaration does not say that the handler had no effect, so the instance
// of a saga is stuck after such an error; see [CallsOut].
func Refuse(code string, err error) error {
	if err == nil {
		return nil
	}
	return &sentinel.Refusal{Code: safetext.Truncate(code, maxCode), Err: err}
}

// Permanent marks a handler's error as a failure that retries cannot fix. A queued command then fails at once.
// Unlike a refusal, the command may have had external effects, so a saga undoes its step. This holds even if err is
// the refusal of another command or append. A refusal that is stored under the command's own key remains a refusal
// to the sender, but its step is undone too.
//
// The result wraps err and has the same text. Permanent returns nil if err is nil.
func Permanent(err error) error {
	if err == nil {
		return nil
	}
	return &sentinel.Permanent{Err: err}
}

// RetryAfter marks a handler's error as temporary, and sets the delay before the next attempt of an asynchronous
// command or a scheduled job. Use it for a provider's Retry-After header. A delay above one hour is shortened to one hour.
// The pause uses up no retries, unless Attempts is set for the dispatcher, the saga's step or the job. That holds for a
// command's first day, and for at most 100 attempts.
//
// The result wraps err and has the same text. RetryAfter returns nil if err is nil.
func RetryAfter(delay time.Duration, err error) error {
	if err == nil {
		return nil
	}
	return aggregate.Transient(&sentinel.RetryAfter{Delay: min(max(delay, 0), time.Hour), Err: err})
}

// isFailure reports whether the handler's error is a failure, whatever refusal it wraps. A decision has no effects, so
// its errors keep their meaning.
func (r *route) isFailure(err error) bool {
	if err == nil || r.info.Pure {
		return false
	}
	return sentinel.Marked[*sentinel.Permanent](err) || sentinel.Marked[*sentinel.RetryAfter](err) || sentinel.Marked[*sentinel.Failure](err)
}
