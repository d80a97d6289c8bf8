package outbox

import (
	"errors"
	"fmt"
	"strings"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/worker/consumer"
)

// PublishError reports that the broker did not accept a message. The relay keeps retrying, and reports the error
// through App.Health and to [Config.Observer]. The text never includes the payload.
type PublishError struct {
	Topic     string
	Partition int
	Position  eventstore.Position
	// ID identifies the message. It is zero for a head message or a skip marker.
	ID uuid.UUID
	// Attempt counts from 1.
	Attempt int
	Err     error
}

// Error names the message and the cause.
func (e *PublishError) Error() string {
	subject := "message " + e.ID.String()
	if e.ID == uuid.Nil {
		subject = "head or skip marker"
	}
	return fmt.Sprintf("outbox: publish %s on topic %q at position %s (partition %d, attempt %d): %v",
		subject, e.Topic, e.Position, e.Partition, e.Attempt, e.Err)
}

// Unwrap returns the cause.
func (e *PublishError) Unwrap() error { return e.Err }

// ShutdownError reports that a publisher ignored the cancellation of its message's context and did not return in time.
// Give the publisher a timeout.
//
// The publisher's goroutine is still running, and its message may still reach the broker. The relay's checkpoint no
// longer advances, and its lease expires. The only field is
//
//	Consumers []string // "outbox-relay"
type ShutdownError = consumer.ShutdownError

// enqueueError gives an InvalidError the prefix of Enqueue instead of that of the event store.
type enqueueError struct{ *eventstore.InvalidError }

func (e *enqueueError) Error() string {
	return "outbox: enqueue: " + strings.TrimPrefix(e.InvalidError.Error(), "eventstore: ")
}

func (e *enqueueError) Unwrap() error { return e.InvalidError }

// NotInstalledError reports that the outbox tables are missing. Migrate the store.
type NotInstalledError struct {
	// Schema is the PostgreSQL schema that was searched.
	Schema string
	// Missing names the first missing table.
	Missing string
}

// Error names the missing table and the remedy.
func (e *NotInstalledError) Error() string {
	return fmt.Sprintf("outbox: the store in schema %q is not ready (%s is missing): call postgres.Migrate or run `daybook migrate` first",
		e.Schema, e.Missing)
}

// ErrLost means that cleanup removed messages before a consumer had read them. [LostError] has the details.
var ErrLost = errors.New("outbox: messages lost to a consumer")

// LostError reports that a consumer cannot continue because its next messages were removed from the outbox. It matches
// [ErrLost]. It does not occur on a topic that carries the whole log, because its consumers read the log instead.
type LostError struct {
	Topic, Group, Consumer string
	// Applied is the consumer's checkpoint. Cleaned is the position up to which messages were removed.
	Applied, Cleaned eventstore.Position
}

// Error names the consumer, the lost positions and the remedy.
func (e *LostError) Error() string {
	if e.Applied.IsZero() {
		who := "a consumer" // a rebuild reads the topic without a name
		if e.Consumer != "" {
			who = fmt.Sprintf("consumer %q", e.Consumer)
		}
		return fmt.Sprintf("outbox: %s of group %q cannot read topic %q from the beginning, because cleanup removed its messages "+
			"up to position %s: let it read the log, or set StartAt: outbox.AtHead if it needs none of them",
			who, e.Group, e.Topic, e.Cleaned)
	}
	return fmt.Sprintf("outbox: consumer %q of group %q has applied topic %q up to position %s, but cleanup removed the messages up to %s "+
		"because the group was behind for longer than the retention: deploy a new version that starts at the head, "+
		"and backfill the missing data", e.Consumer, e.Group, e.Topic, e.Applied, e.Cleaned)
}

// Is matches [ErrLost].
func (e *LostError) Is(target error) bool { return target == ErrLost }
