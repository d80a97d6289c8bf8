package commands

import (
	"github.com/google/uuid"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/dispatch/wire"
)

// Reply is the result of a command, sent as a message to the topic in Command.ReplyTo. Read it with [DecodeReply].
//
// The message's CausationID is the command's ID, and its key is the command's target. The outbox
// stores one reply per command, but a broker may deliver it more than once. If an operator retries a failed command, a
// further reply follows with a different ID. So it does if a handler succeeds after the dispatcher has abandoned it.
type Reply struct {
	// State is done, refused, expired or failed.
	State bus.OperationState
	// Code and Reason explain a refusal or failure. See [CodeUnknownType] and the constants that follow it.
	Code, Reason string
	// Result is the handler's result, encoded as ContentType.
	Result      []byte
	ContentType string
	// Stream is the ID of the stream that the command addressed, and Version is its version after the command. Token is
	// a consistency token in text form; a read that waits for it sees the command's events.
	Stream  string
	Version eventstore.Version
	Token   string
}

// DecodeReply decodes a message from a reply topic. It returns the ID of the command and its reply.
func DecodeReply(e eventstore.RecordedEvent) (command uuid.UUID, r Reply, err error) {
	if command, r, err = wire.DecodeReply[Reply](e); err == nil {
		r.Result, err = wire.RevealResult(command, r.ContentType, r.Result)
	}
	return command, r, err
}
