package inbox

import (
	"fmt"
	"time"

	"github.com/daybook-go/daybook/eventstore"
)

// ShapeError reports that the inbox's name and version are already registered with another mode or number of
// partitions, or as another kind of consumer. Have is the registered configuration, and Want is that of this program.
type ShapeError struct {
	Inbox      string
	Version    int
	Have, Want string
}

// Error returns both configurations and the remedy.
func (e *ShapeError) Error() string {
	return fmt.Sprintf("inbox: %q version %d is registered as (%s), but configured as (%s): restore the old configuration or raise Config.Version",
		e.Inbox, e.Version, e.Have, e.Want)
}

// Gap is a range of missing messages in one partition. The inbox detects a gap when a later message of the partition
// arrives. To detect the loss of a partition's last message too, the publisher must send head messages; see package
// outbox.
type Gap struct {
	Partition int
	// Applied is the position up to which the partition is complete. Missing is the position of the last missing
	// message. The messages after it are held until the gap closes.
	Applied, Missing eventstore.Position
	// Since is when the first message after the gap arrived.
	Since time.Time
}

// GapError reports a gap that has lasted for Config.GapAfter. It is passed to the Observer, and is the reason in
// [Inbox.Health].
type GapError struct {
	Inbox, Topic string
	Gap
}

// Error returns the range of the gap and the remedy.
func (e *GapError) Error() string {
	return fmt.Sprintf("inbox: %q is missing messages of topic %q in partition %d, after position %s and up to %s, since %s: "+
		"publish them again, or call inbox.AcceptGap",
		e.Inbox, e.Topic, e.Partition, e.Applied, e.Missing, e.Since.UTC().Format(time.RFC3339))
}

// UnreadableError reports a message that cannot be decoded or was not published by a relay. It is passed to the
// Observer and stored in the message's dead letter. Find the sender, or deploy a version that can read such messages.
type UnreadableError struct {
	// Message is the message's UUID at the broker.
	Message string
	Err     error
}

// Error returns the message's UUID and the cause.
func (e *UnreadableError) Error() string {
	return fmt.Sprintf("inbox: message %q: %v", e.Message, e.Err)
}

// Unwrap returns the cause.
func (e *UnreadableError) Unwrap() error { return e.Err }
