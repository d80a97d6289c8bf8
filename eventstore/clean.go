package eventstore

import (
	"fmt"
	"time"
)

// CleanReport is the result of one outbox cleanup.
type CleanReport struct {
	// Lost lists the subscribers that this cleanup declared lost.
	Lost []LostSubscriber
	// Cleaned is the position up to which messages are deleted, or may be deleted at any time.
	Cleaned Position
	// Rows is the number of rows that were deleted individually. Ranges is the number of table partitions that were
	// emptied as a whole; their rows are not counted in Rows.
	Rows   int64
	Ranges int
}

// LostSubscriber is a subscriber that lagged for longer than the outbox retention. Cleanup stops waiting for it, so its
// unread messages may be deleted. A projection then catches up from the log. Any other subscriber must be moved to a
// new position by its owner.
type LostSubscriber struct {
	Topic, Group, Consumer string
	Version                int
	// Floor is the subscriber's checkpoint. Oldest is the time at which its oldest unread message was recorded.
	Floor  Position
	Oldest time.Time
}

// String returns a one-line description for operators.
func (l LostSubscriber) String() string {
	return fmt.Sprintf("%s v%d of group %q fell behind the retention of topic %q: its checkpoint is %s, and its next message was recorded at %s",
		l.Consumer, l.Version, l.Group, l.Topic, l.Floor, l.Oldest.UTC().Format(time.RFC3339))
}
