package protocol

import (
	"fmt"
	"time"

	"github.com/daybook-go/daybook/eventstore"
)

// AllPartitions is the value of [OutboxQuery].Partition that selects every partition.
const AllPartitions = -1

// OutboxQuery selects messages from the outbox.
type OutboxQuery struct {
	// Topic selects one topic. If it is empty, all topics are selected.
	Topic string
	// Partition selects one partition. The zero value selects partition 0; use [AllPartitions] to select all.
	Partition int
	// LastPartition, if greater than Partition, selects all partitions from Partition through LastPartition. It may
	// exceed the store's last partition.
	LastPartition int
	// PartitionKey, if not empty, selects the messages of one key. It requires Topic, and Partition must be the key's
	// partition.
	PartitionKey string
	// After is the exclusive lower bound of the positions.
	After eventstore.Position
	// UpTo is the inclusive upper bound of the positions. Zero means no bound. A query never reads beyond the safe
	// head; see [eventstore.AllReader].
	UpTo eventstore.Position
	// Limit is the maximum number of messages, and must be at least 1. A page exceeds it to include the messages of
	// other topics at its last position, so that no position is split across pages.
	Limit int
	// PageBytes limits the total size of the payloads and headers in a page. The page ends at the position that reaches
	// this size, so a page with fewer than Limit messages may not be the last. Continue from its Through. Zero means no
	// limit.
	PageBytes int
}

// OutboxPage is the result of an [OutboxQuery].
type OutboxPage struct {
	// Messages holds the selected messages, ordered by position and then by topic.
	Messages []eventstore.OutboxMessage
	// Through is the position up to which the page is complete. Messages holds every selected message above the query's
	// After and at or below Through, unless cleanup deleted it. Through is never less than After.
	Through eventstore.Position
	// Cleaned is the position up to which cleanup may have deleted messages, because they were published and every
	// active subscriber had processed them. A query that starts below Cleaned may have missed messages. The store reads
	// Cleaned after the messages, so it covers every message that is missing from the page.
	Cleaned eventstore.Position
}

// CleanReport is the result of one outbox cleanup.
type CleanReport struct {
	// Lost lists the subscribers that this cleanup declared lost.
	Lost []LostSubscriber
	// Cleaned is the position up to which messages are deleted, or may be deleted at any time.
	Cleaned eventstore.Position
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
	Floor  eventstore.Position
	Oldest time.Time
}

// String returns a one-line description for operators.
func (l LostSubscriber) String() string {
	return fmt.Sprintf("%s v%d of group %q fell behind the retention of topic %q: its checkpoint is %s, and its next message was recorded at %s",
		l.Consumer, l.Version, l.Group, l.Topic, l.Floor, l.Oldest.UTC().Format(time.RFC3339))
}
