package commands

import (
	"github.com/daybook-go/daybook/internal/base/sentinel"
	"github.com/daybook-go/daybook/internal/command/dispatch/commandadmin"
	"github.com/daybook-go/daybook/internal/saga/flow"
)

// These codes appear in Operation.Code and Reply.Code. The last five, and [CodeSagaOver], are refusals; the others are
// failures. A refusal by the domain has the code that the domain declares.
const (
	// CodeUnknownType means that no handler is registered for the command.
	CodeUnknownType = "unknown_type"
	// CodeInvalid means that the command cannot be decoded or failed its validation. The reason is meant for the
	// sender.
	CodeInvalid = flow.CodeInvalid
	// CodeUnstorable means that the store rejected the handler's write as invalid.
	CodeUnstorable = "unstorable"
	// CodePanic means that the handler panicked. For a saga's command, it did so in the last attempt.
	CodePanic = "panic"
	// CodeTimeout means that the handler did not finish within Config.Timeout. A later commit under the
	// command's key is rejected. If the handler still succeeds, the operation becomes done.
	CodeTimeout = flow.CodeTimeout
	// CodeTargetHung means that earlier commands for the same target used up the time. The command was not executed,
	// and never will be.
	CodeTargetHung = flow.CodeTargetHung
	// CodeExhausted means that the command has used up its attempts, and Config.RetryFor if that applies.
	CodeExhausted = "attempts_exhausted"
	// CodePermanent means that the handler's error was marked by [bus.Permanent], or that the handler keeps killing
	// its process.
	CodePermanent = flow.CodePermanent
	// CodeReusedKey means that the idempotency key was already used for a different request.
	CodeReusedKey = "reused_key"
	// CodeKeyUnused means that the handler succeeded without using the idempotency key.
	CodeKeyUnused = "key_unused"
	// CodeMisuse means that the handler used a unit of work incorrectly; see [aggregate.ErrMisuse].
	CodeMisuse = "misuse"
	// CodeVersion means that the stream was not at the command's expected version.
	CodeVersion = "version"
	// CodeForbidden means that the sender is not authorized to send the command.
	CodeForbidden = "forbidden"
	// CodeClosed means that the stream is closed to new events.
	CodeClosed = "stream_closed"
	// CodeTaken means that another stream holds a value of an [eventstore.UniqueKey].
	CodeTaken = sentinel.CodeTaken
	// CodeForgotten means that the command would store personal values of a forgotten subject.
	CodeForgotten = "subject_forgotten"
)

// CodeCancelled means that an operator cancelled the command before it took effect. Its state is failed.
const CodeCancelled = commandadmin.CodeCancelled

// CodeSagaOver is the code with which a saga's command is refused if its step is over, or if the saga has finished and
// was removed. The handler is not called. This holds even if the command arrives late, is delivered again or is
// redriven from a dead letter, and after its idempotency key has expired.
const CodeSagaOver = "saga_over"
