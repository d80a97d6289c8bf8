package outbox

import "github.com/daybook-go/daybook/eventstore"

type verdict int

const (
	// drop means that the message is a duplicate: its position has already been applied.
	drop verdict = iota
	// apply means that no message is missing before this one.
	apply
	// gap means that messages are missing in (applied, previous]. The consumer reads them from the outbox, applies
	// them, and checks the message again.
	gap
)

// checkChain decides what a consumer does with a message, given the last position that it applied in the message's
// topic and partition.
//
// The messages of one topic and partition form a chain: each carries its own position and that of its predecessor. Both
// come from the log, so a republished message carries the same pair. The pair reveals lost, duplicated and reordered
// messages.
//
// A head message is checked in the same way, but has no effect and is never a predecessor.
func checkChain(applied, previous, position eventstore.Position) verdict {
	switch {
	case !position.After(applied):
		return drop
	case previous.After(applied):
		return gap
	default:
		return apply
	}
}
