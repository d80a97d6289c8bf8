package wire

import (
	"fmt"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
)

// ReplyType is the message type of a reply.
const ReplyType = "daybook.command.reply"

// Reply is the result of a command, sent as a message to the topic in Command.ReplyTo.
//
// The message's CausationID is the command's ID, and its key is the command's target. The outbox
// stores one reply per command, but a broker may deliver it more than once. If an operator retries a failed command, a
// further reply follows with a different ID. So it does if a handler succeeds after the dispatcher has abandoned it.
type Reply struct {
	// State is done, refused, expired or failed.
	State bus.OperationState
	// Code and Reason explain a refusal or failure. Package commands lists the codes.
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

// DecodeReply returns the ID of the command that e answers, and the reply. It does not decrypt the result.
func DecodeReply(e eventstore.RecordedEvent) (command uuid.UUID, r Reply, err error) {
	if e.Type != ReplyType {
		return command, r, fmt.Errorf("commands: decode reply: type %q is not a reply: let only dispatchers publish on the topic", e.Type)
	}
	if command, err = uuid.Parse(e.Metadata.CausationID); err != nil {
		return command, r, fmt.Errorf("commands: decode reply %s: the causation ID is not a command ID: %w", e.ID, err)
	}
	if err := eventstore.Msgpack.Unmarshal(e.Data, &r); err != nil {
		return command, r, fmt.Errorf("commands: decode reply %s: %w", e.ID, err)
	}
	return command, r, nil
}
