package flow

import "github.com/daybook-go/daybook/internal/command/refusals"

// MaxResult is the size limit of a command's encoded result, in bytes.
const MaxResult = 1 << 20

// Replaces reports whether an instance receives a reply in state s to a command whose recorded result is the given one.
// It does not receive a duplicate, and a success is final.
func (s ReplyState) Replaces(recorded ReplyState) bool { return s != recorded && recorded != ReplyDone }

// CodeLate marks the reply of a handler that returned after a dispatcher had given up on it, or had lost its command to
// another process. Its effects may have followed an undo. If the reply's state is failed, the effects are unknown, and
// the reply does not replace the command's result. The code is stored.
const CodeLate = "late_return"

// Late reports whether a dispatcher has marked the reply with [CodeLate].
func (r *Reply) Late() bool { return r.Code == CodeLate && r.State != ReplyRefused }

// AsFailure returns a refusal as a failure with the same code and reason.
func (r *Reply) AsFailure() *Reply {
	failure := *r
	failure.State = ReplyFailed
	return &failure
}

// CodeInvalid is the code of a command that cannot be decoded, or has failed its validation. It is stored.
const CodeInvalid = "invalid"

// ForStep returns the reply to a step's command as the step takes it. An invalid command that has never reached its
// handler is refused, although its operation has failed.
func (r *Reply) ForStep() *Reply {
	if r.State != ReplyFailed || r.Code != CodeInvalid || r.Effect != refusals.NoEffect {
		return r
	}
	refusal := *r
	refusal.State = ReplyRefused
	return &refusal
}
