package bus

import (
	"fmt"
	"reflect"
	"strings"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
)

// To sets the address of a command. Its meaning depends on how the handler was registered:
//
//	HandleAddressed          the ID of the aggregate; required, but not allowed with aggregate.NewID
//	HandleAggregate          optional; must equal the aggregate ID in the payload
//	Handle, with bus.Target  optional; must equal the target derived from the payload
//	Handle                   optional; any text, which becomes Command.Target
//
// An address that is malformed or contradicts the payload causes an [*InvalidCommandError] that wraps an
// [*eventstore.InvalidError]. An empty id means no address.
func To(id string) SendOption { return func(c *Command) { c.To = id } }

// Undoes marks the command as the compensation of the command with the given ID. The handler reads that ID with
// [CommandFrom], and should use it as the idempotency key for external services such as a payment provider. Repeated
// compensations of one command then take effect there once. The handler must succeed when there is nothing to undo.
func Undoes(id uuid.UUID) SendOption { return func(c *Command) { c.Undoes = id } }

// routing determines the target of the commands of one type. At most one of target and stream is set.
type routing struct {
	// target derives the ordering key from the payload.
	target func(payload any) string
	// payloadAddress returns the only value of Command.To that agrees with the payload.
	payloadAddress func(payload any) string
	// stream maps Command.To to an aggregate's stream. Only HandleAddressed sets it.
	stream func(id string) eventstore.StreamID
	// ofAggregate is set if one aggregate decides the commands.
	ofAggregate bool
	// ofWork is set if a unit of work decides them.
	ofWork bool
	// makesID is set by [aggregate.NewID].
	makesID bool
	// result is the type of the declared result, or nil.
	result reflect.Type
}

// resolveTarget validates c.To and sets c.Target. It clears c.To if the payload already contains the address.
func (r *route) resolveTarget(c *Command) error {
	switch {
	case r.makesID && c.To != "":
		return &eventstore.InvalidError{
			Field: "Command.To", Value: c.To, Reason: "is set, but the server makes the ID for this command",
			Remedy: `send it with the id "", or register it without aggregate.NewID`,
		}
	case r.makesID && c.Target == "": // the key may still change; see assignNewID
	case r.stream != nil:
		return r.resolveStream(c)
	case r.payloadAddress != nil:
		if c.To != "" {
			if address := r.payloadAddress(c.Payload); c.To != address {
				return &eventstore.InvalidError{
					Field: "Command.To", Value: c.To, Reason: fmt.Sprintf("differs from %q, the address in the payload", address),
					Remedy: "omit bus.To, or pass the payload's address",
				}
			}
			c.To = ""
		}
	case c.To != "":
		if c.Target != "" && c.Target != c.To {
			return targetMismatch(c)
		}
		c.Target = c.To
	}
	if c.Target == "" && r.target != nil {
		c.Target = r.target(c.Payload)
	}
	return nil
}

// resolveStream is resolveTarget for HandleAddressed. It derives c.Target from c.To, or the reverse.
func (r *route) resolveStream(c *Command) error {
	if c.To == "" && c.Target != "" {
		stream, err := eventstore.ParseStreamID(c.Target)
		if err != nil || stream.Category != r.stream("").Category {
			return &eventstore.InvalidError{
				Field: "Command.Target", Value: c.Target, Reason: fmt.Sprintf("is not a stream of category %q", r.stream("").Category),
				Remedy: "address the command with bus.To",
			}
		}
		c.To = stream.ID
		return nil
	}
	if c.To == "" {
		return &eventstore.InvalidError{
			Field: "Command.To", Reason: "is empty, but this command needs an address", Remedy: "pass the aggregate's ID to bus.To, App.Send or App.Enqueue",
		}
	}
	stream := r.stream(c.To)
	if err := stream.Validate(); err != nil {
		return fmt.Errorf("Command.To: %w", err)
	}
	if c.Target != "" && c.Target != stream.String() {
		return targetMismatch(c)
	}
	c.Target = stream.String()
	return nil
}

// assignNewID addresses a command of [aggregate.NewID] to the aggregate of its current key. A target that the command was
// stored with stays, because its type had no such option then. The derivation must not change.
func (r *route) assignNewID(c *Command) {
	if r.makesID && (c.Target == "" || c.hasNewID) {
		c.Target = r.stream(derivedID(c.Metadata.Tenant, c.Scope, c.Key, c.Type).String()).String()
		c.hasNewID = true
	}
}

func targetMismatch(c *Command) error {
	return &eventstore.InvalidError{
		Field: "Command.To", Value: c.To, Reason: fmt.Sprintf("does not match Command.Target %q", c.Target), Remedy: "set only one of the two fields",
	}
}

// idInTarget returns the aggregate ID in c.Target. It cuts at the first dash, because a category cannot contain one.
func idInTarget(c *Command) string {
	_, id, _ := strings.Cut(c.Target, "-")
	return id
}
