package tagging

import (
	"context"
	"errors"
	"slices"
	"time"
)

// Query selects the events that have a tag and one of several stored types.
type Query struct {
	Key
	Types []string
	// Known, unless it is zero, has the first events, which the reader has folded before. The store then starts at the
	// last of them, or returns [ErrOutdated]. Only a store that returns a [Head] gets such a query.
	Known Prefix
	// Now, unless it is nil, asks for the RecordedAt of every event. The store also sets it to its current time.
	Now *time.Time
}

// Head is a position at or below which no more events with a tag appear, as long as the tag keeps its stamp.
type Head struct {
	Position int64
	// Stamp changes with anything that can remove, add or replace earlier events, such as an erasure, a backfill or a
	// failover. It is 0 if the store cannot tell.
	Stamp int64
}

// Prefix identifies the events of a query up to one at or below a [Head].
type Prefix struct {
	Through int64 // the position of the last event, or 0 if there is none
	Stamp   int64
	Seen    Seen
}

// ErrOutdated reports that the events of a [Prefix] may have changed.
var ErrOutdated = errors.New("the cached events of a boundary may have changed")

// Matches reports whether the query selects an event with these tags. s may be nil.
func (q Query) Matches(s *Set) bool {
	return s.Has(q.Key) && slices.ContainsFunc(s.Stored, func(name string) bool { return slices.Contains(q.Types, name) })
}

// Seen identifies a set of events. Their highest position would not: an event with a lower one may commit later.
type Seen struct{ Count, PositionSum int64 }

// Add adds the event at a position.
func (s *Seen) Add(position int64) { s.Count, s.PositionSum = s.Count+1, s.PositionSum+position }

// Condition holds while a query selects the events that a decision has read.
type Condition struct {
	Query
	Seen Seen // includes the events of Known
}

// Claimed is a value that an append leaves with a stream.
type Claimed struct {
	Tag
	Stream string
	Type   string // of the claiming event
}

// Append sums up the tags and conditions of one append. The zero value is an empty append.
type Append struct {
	Conditions []Condition
	// Claims omits the values that a later event of the append releases.
	Claims []Claimed
	// Locks has the keys that the append uses. It is true for those that it reads or claims, which need an exclusive
	// lock. A shared lock is enough for the others.
	Locks map[Key]bool
	// Releases has the values that the append frees.
	Releases map[Released]bool
}

// Released is a value that a stream frees. An empty value means all values of the name.
type Released struct {
	Key
	Stream string
}

// Require adds the conditions of a decision.
func (a *Append) Require(conditions []Condition) {
	a.Conditions = append(a.Conditions, conditions...)
	for _, c := range conditions {
		a.lock(c.Key, true)
	}
}

// Add adds the next event of the append. The events of a stream must be added together.
func (a *Append) Add(stream string, s *Set) {
	for _, tag := range s.Tags {
		if tag.Kind == Release || tag.Kind == ReleaseAll {
			a.release(Released{tag.Key, stream})
		}
	}
	for _, tag := range s.Tags {
		if tag.Kind == Claim {
			a.Claims = append(a.Claims, Claimed{tag, stream, s.Stored[0]})
		}
		if tag.Kind != ReleaseAll {
			a.lock(tag.Key, tag.Kind == Claim)
		}
	}
}

func (a *Append) release(r Released) {
	if a.Releases == nil {
		a.Releases = map[Released]bool{}
	}
	a.Releases[r] = true
	for i := len(a.Claims) - 1; i >= 0 && a.Claims[i].Stream == r.Stream; i-- {
		if r.Covers(a.Claims[i].Key) {
			a.Claims = slices.Delete(a.Claims, i, i+1)
		}
	}
}

// Covers reports whether r frees key.
func (r Released) Covers(key Key) bool {
	return r.Name == key.Name && (r.Value == "" || r.Value == key.Value)
}

func (a *Append) lock(key Key, exclusive bool) {
	if a.Locks == nil {
		a.Locks = map[Key]bool{}
	}
	a.Locks[key] = a.Locks[key] || exclusive
}

// Frees reports whether the append releases key for a stream.
func (a *Append) Frees(key Key, stream string) bool {
	return a.Releases[Released{key, stream}] || a.Releases[Released{Key{Name: key.Name}, stream}]
}

// Collision finds a claim on a value that the append also leaves with another stream, and returns that stream.
func (a *Append) Collision() (second Claimed, holder string, found bool) {
	holders := make(map[Key]string, len(a.Claims))
	for _, c := range a.Claims {
		if holder, ok := holders[c.Key]; ok && holder != c.Stream {
			return c, holder, true
		}
		holders[c.Key] = c.Stream
	}
	return Claimed{}, "", false
}

type locksKey struct{}

// WithLocks returns a context that makes a store's WithStreamsLocked also lock keys, given as in [Append.Locks].
func WithLocks(ctx context.Context, locks map[Key]bool) context.Context {
	return context.WithValue(ctx, locksKey{}, locks)
}

// LocksFrom returns the keys of [WithLocks], or nil.
func LocksFrom(ctx context.Context) map[Key]bool {
	locks, _ := ctx.Value(locksKey{}).(map[Key]bool)
	return locks
}
