package inboxworker

import "github.com/daybook-go/daybook/eventstore"

// Arrival is the ordering information of a received message, within its topic and partition.
type Arrival struct {
	// Position is the message's position in the publisher's log. Previous is the position of its predecessor in the
	// topic and partition.
	Position, Previous eventstore.Position
	// Head is set for a head message, which has no payload and states that no message lies between Previous and
	// Position.
	Head bool
	// Skip is set for a skip marker, which the relay publishes in place of a blocked message.
	Skip bool
	// Redriven is set for a message that was blocked at the relay and is published late. Together with Skip it marks a
	// discard: the blocked message will never arrive.
	Redriven bool
}

// Known is the consumer's committed state for a message's partition and partition key. A consumer stores a row for each
// message that it has passed but cannot apply yet. A row without a payload is a placeholder for a message that is
// blocked at the relay.
type Known struct {
	// Applied is the partition's checkpoint. Every message up to it has been applied or has a row.
	Applied eventstore.Position
	// Own reports whether a row exists at the message's position.
	Own bool
	// Lowest is the position of the first row of the message's topic and partition key, or zero if there is none.
	Lowest eventstore.Position
}

// Verdict is the action that a consumer takes for a message, in one transaction.
type Verdict int

const (
	// Drop means that the message or marker is a duplicate. Acknowledge it.
	Drop Verdict = iota
	// Apply means that the message is next in its partition and its key is not blocked. Apply it and move the
	// checkpoint to its position. A head message only moves the checkpoint.
	Apply
	// Skip means that the message at this position will arrive later. Store a placeholder and move the checkpoint to
	// its position.
	Skip
	// Join means that the message is next in its partition, but its key is blocked. Store it as a row and move the
	// checkpoint to its position.
	Join
	// Settle means that the message belongs to the first row of its key. Apply it and delete the row, without moving
	// the checkpoint. Then apply and delete the key's following rows, up to the next placeholder.
	Settle
	// Forget means that the message of this row was discarded. Delete the row, without moving the checkpoint. Then
	// apply and delete the key's first rows, up to the next placeholder.
	Forget
	// Await means that the message has a row, but its key has an earlier one. Store the payload in the row, or have the
	// message redelivered later. The checkpoint does not move.
	Await
	// Early means that a predecessor has not arrived. Hold the message, or have it redelivered later.
	Early
)

// String returns the verdict's name in lower case.
func (v Verdict) String() string {
	names := [...]string{"drop", "apply", "skip", "join", "settle", "forget", "await", "early"}
	if v < 0 || int(v) >= len(names) {
		return "verdict(?)"
	}
	return names[v]
}

// Judge decides how a consumer without access to the outbox handles a message. An [Inbox] calls it for you; use it to
// write your own consumer.
//
// If a row exists at the message's position, that row determines the verdict, whether or not the message is marked as
// redriven. A relay with an outdated view of its blocked keys can publish a message in place of its skip marker or the
// reverse, and both orders must have the same result. Without a row, the checkpoint and the predecessor determine the
// verdict.
func Judge(m Arrival, k Known) Verdict {
	switch {
	case k.Own && !m.Head:
		switch {
		case m.Skip && m.Redriven:
			return Forget
		case m.Skip:
			return Drop
		case k.Lowest.Before(m.Position):
			return Await
		}
		return Settle
	case !m.Position.After(k.Applied):
		return Drop
	case m.Previous.After(k.Applied), m.Redriven: // a redriven message waits for its skip marker
		return Early
	case m.Head:
		return Apply
	case m.Skip:
		return Skip
	case !k.Lowest.IsZero():
		return Join
	}
	return Apply
}
