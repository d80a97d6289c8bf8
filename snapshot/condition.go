package snapshot

import (
	"slices"
	"time"

	"github.com/daybook-go/daybook/eventstore"
)

// Condition decides whether a snapshot is due. Due is called after each commit, before the command returns, and from
// many goroutines at once. It must be fast and depend only on its argument.
type Condition interface {
	Due(f Facts) bool
}

// Facts describes a stream after a command. It is the input of a [Condition].
type Facts struct {
	// Last is the version of the newest known snapshot, even if that snapshot is still queued. It is 0 if there is
	// none.
	Last eventstore.Version
	// Version is the stream's version after the command.
	Version eventstore.Version
	// LastAt is the time of the last snapshot or, without a snapshot, of the first event that was read. It is zero if
	// neither is known.
	LastAt time.Time
	// Now is the current time according to [Policy.Clock].
	Now time.Time
	// Replayed is the number of events that were replayed to load the command's state. For a cached state, it is the
	// longest replay since the last snapshot.
	Replayed int
	// Events lists the distinct event types since the last snapshot, including the command's own. It may include
	// earlier types if that snapshot was taken concurrently with other commands.
	Events []string
}

// bounded is a Condition that may limit the number of events after the last snapshot; see [Policy.Bound].
type bounded interface {
	bound() (events int, promised bool)
}

func boundOf(c Condition) (events int, promised bool) {
	if b, ok := c.(bounded); ok {
		return b.bound()
	}
	return 0, false
}

type every int

func (n every) Due(f Facts) bool { return n > 0 && f.Version-f.Last >= eventstore.Version(n) }

func (n every) bound() (int, bool) { return max(int(n)-1, 0), n > 0 }

type after time.Duration

func (d after) Due(f Facts) bool {
	return d > 0 && !f.LastAt.IsZero() && f.Now.Sub(f.LastAt) >= time.Duration(d)
}

type whenReplayed int

func (n whenReplayed) Due(f Facts) bool { return n > 0 && f.Replayed >= int(n) }

type onEvent []string

func (names onEvent) Due(f Facts) bool {
	return slices.ContainsFunc(f.Events, func(name string) bool { return slices.Contains(names, name) })
}

type or []Condition

func (conditions or) Due(f Facts) bool {
	return slices.ContainsFunc(conditions, func(c Condition) bool { return c.Due(f) })
}

// bound returns the smallest bound, because any one condition triggers a snapshot.
func (conditions or) bound() (least int, promised bool) {
	for _, c := range conditions {
		if n, ok := boundOf(c); ok && (!promised || n < least) {
			least, promised = n, true
		}
	}
	return least, promised
}

type and []Condition

func (conditions and) Due(f Facts) bool {
	return !slices.ContainsFunc(conditions, func(c Condition) bool { return !c.Due(f) })
}

// bound returns the largest bound, provided that every condition has one.
func (conditions and) bound() (most int, promised bool) {
	for _, c := range conditions {
		n, ok := boundOf(c)
		if !ok {
			return 0, false
		}
		most, promised = max(most, n), true
	}
	return most, promised
}
