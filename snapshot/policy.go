package snapshot

import (
	"log/slog"
	"slices"
	"time"

	"github.com/daybook-go/daybook/eventstore"
)

// Policy configures when and how the snapshots of one aggregate type are taken. It is safe for concurrent use. The zero
// Policy is [Never].
//
// Under any policy, a state gets no snapshot if encoding would change it. Examples are two pointers to one value, a
// non-zero field tagged "-" and a time that is not in UTC. Such a state is replayed from its events.
type Policy struct {
	// When decides whether a snapshot is due after a command. Nil means never. [Every], [After], [WhenReplayed],
	// [OnEvent], [Or] and [And] return policies with When set.
	When Condition
	// Keep is the number of snapshots retained per stream. If the newest is unusable, a load tries the older ones
	// before it replays the whole stream. Values below 1 mean the default, 2.
	Keep int
	// Revision invalidates snapshots: those of any other revision are ignored. With the default, 0, an App compares each
	// snapshot of another executable with a replay before it uses it.
	//
	// Any other value saves those replays after a deployment. You must then raise it whenever Evolve or an upcaster changes.
	Revision int
	// Codec encodes the state. Default [eventstore.Msgpack].
	Codec eventstore.Codec
	// Logger receives a warning when taking, reading or using snapshots starts to fail, and another message on
	// recovery. Each repository logs a failure once, with the aggregate, the version and, if known, the field. Default
	// [slog.Default].
	Logger *slog.Logger
	// Clock supplies [Snapshot.TakenAt] and [Facts.Now]. Default [time.Now].
	Clock func() time.Time
	// Queue is the number of snapshots that may wait to be saved, per repository. The queue holds at most one per
	// stream, and each save has a timeout. When the queue is full, a snapshot is dropped and reported to the
	// repository's observer. Snapshots that are dropped, or still queued when the program exits, are due again after
	// the stream's next command. Values below 1 mean the default, 128.
	Queue int
}

// Never is the policy that takes no snapshots. The repository still uses snapshots that other programs take.
var Never = Policy{}

// Every returns a policy that takes a snapshot once n or more events follow the last one. The snapshot is of the
// version that the command reached, so a large append causes only one. If n <= 0, the policy is [Never].
//
// Once the queue is drained, a load replays fewer than n events, however long the stream is. Any excess is reported to
// the repository's observer as overshoot.
func Every(n int) Policy { return Policy{When: every(n)} }

// After returns a policy that takes a snapshot after a command if the last snapshot is at least d old. Without a
// snapshot, it uses the age of the first event that was read. The timestamp may come from another machine, so clock
// skew affects the age. If d <= 0, the policy is [Never].
func After(d time.Duration) Policy { return Policy{When: after(d)} }

// WhenReplayed returns a policy that takes a snapshot after a command whose load replayed n or more events. A rarely
// used stream then pays for a long replay only once. If n <= 0, the policy is [Never].
func WhenReplayed(n int) Policy { return Policy{When: whenReplayed(n)} }

// OnEvent returns a policy that takes a snapshot after an event of one of the given types, such as the close of a
// financial year.
func OnEvent(types ...eventstore.AnyEventType) Policy {
	var names onEvent
	for _, t := range types {
		names = append(names, t.Name())
	}
	return Policy{When: names}
}

// Or returns a policy that takes a snapshot when any of the policies would. Fields other than When come from the first
// policy.
func Or(policies ...Policy) Policy {
	return combine(policies, func(c []Condition) Condition { return or(c) })
}

// And returns a policy that takes a snapshot when all of the policies would. Fields other than When come from the first
// policy.
func And(policies ...Policy) Policy {
	return combine(policies, func(c []Condition) Condition { return and(c) })
}

func combine(policies []Policy, join func([]Condition) Condition) Policy {
	if len(policies) == 0 {
		return Never
	}
	var conditions []Condition
	for _, p := range policies {
		conditions = append(conditions, p.condition())
	}
	p := policies[0]
	p.When = join(conditions)
	return p
}

// Due reports whether a snapshot should be taken. It returns false if no events follow the last snapshot.
func (p Policy) Due(f Facts) bool { return f.Version > f.Last && p.condition().Due(f) }

// Bound returns the maximum number of events that a load replays after a snapshot, assuming that every due snapshot was
// saved. promised reports whether the policy has such a bound. [Every] has one, [Or] has one if any of its policies
// does, and [And] if all of them do.
func (p Policy) Bound() (events int, promised bool) { return boundOf(p.condition()) }

func (p Policy) condition() Condition {
	if p.When == nil {
		return every(0)
	}
	return p.When
}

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
	// Events lists the distinct event types since the last snapshot, including the command's own. If that snapshot
	// was taken concurrently with other commands, it may include earlier types, or lack the types of those commands.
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
