package wire

import (
	"fmt"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
)

// ReplyType is the message type of a reply.
const ReplyType = "daybook.command.reply"

// DecodeReply returns the ID of the command that e answers, and the reply. It does not decrypt the result.
func DecodeReply[R any](e eventstore.RecordedEvent) (command uuid.UUID, r R, err error) {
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
