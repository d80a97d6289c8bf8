// Package progress reads how far the consumers of a store have come, and what they have yet to do.
//
// [Read] returns their state, checkpoints, workers, blocked keys and lag. The exported Status and Lag types of the other
// packages are conversions of its result. [Counter] counts the waiting events, and [Pending] lists unfinished work.
//
// A checkpoint rests while nobody asks for it. Call [Refresh] before a single reading, and [Attend] in a wait.
package progress

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// Consumer is one version of a consumer, or its shadow. All times are in UTC, and zero if they do not apply.
type Consumer struct {
	// Ref has no Store.
	registry.Ref
	Kind   registry.Kind
	Source string
	// State is "running", "paused" or "stopped". Running means enabled, with or without a worker.
	State, Reason string
	Since         time.Time
	// At is the database's time of the reading.
	At time.Time
	// Build is zero unless [Query.Builds] is set and the consumer is a projection.
	Build Build
	// Segments is sorted by number. It is empty for an inline projection.
	Segments []Segment
}

// Build is the place of a consumer among the versions of its projection.
type Build struct {
	Role, Intent string
	Target       int64 // the position from which it is complete
	// Deployed reports that a running process has this version. SeenUntil is when its last heartbeat expires.
	Deployed  bool
	SeenUntil time.Time

	switchedAt time.Time // when a version of the projection was last retired
}

// Segment is a range of partitions with its own lease and checkpoint.
type Segment struct {
	Number                        int
	FirstPartition, LastPartition int
	// Checkpoint is a position of another store if the consumer's kind is foreign.
	Checkpoint  int64
	CommittedAt time.Time
	// Leased reports an unexpired lease. Worker is its holder, or "" if an operation has only reserved the segment.
	Leased bool
	Worker string
	// ExpiresAt is zero if the lease was released or never taken.
	ExpiresAt time.Time
	// NoWorkerSince is when the last lease ended or, if that is unknown, the last commit or change of state.
	NoWorkerSince time.Time
	// Outdated reports that its last worker could not read the next event.
	Outdated bool
	// Retirement says who has retired the consumer and why, unless a worker has run since.
	Retirement string

	// Blocked is zero unless [Query.Blocked] is set.
	Blocked Blocked
	// Oldest is when the first waiting event or message was recorded, and Newest is the position of the last. See [Lag]
	// for when they are read.
	Oldest time.Time
	Newest int64
}

// Blocked counts blocked partition keys by their state. Since is when the oldest was blocked, and ParkedSince when the
// oldest parked one was. A tenant's backlog counts as a draining key, but not for Since.
type Blocked struct {
	Retrying, Parked, Draining int64
	Since, ParkedSince         time.Time
}

// Total returns the number of blocked keys.
func (b Blocked) Total() int64 { return b.Retrying + b.Parked + b.Draining }

// Blocked returns the blocked keys of all segments.
func (c Consumer) Blocked() (all Blocked) {
	for _, s := range c.Segments {
		all.Retrying += s.Blocked.Retrying
		all.Parked += s.Blocked.Parked
		all.Draining += s.Blocked.Draining
		all.Since = backoff.Earliest(all.Since, s.Blocked.Since)
		all.ParkedSince = backoff.Earliest(all.ParkedSince, s.Blocked.ParkedSince)
	}
	return all
}

// Slowest returns the first segment with the lowest checkpoint, or the zero Segment if there is none.
func (c Consumer) Slowest() Segment {
	if len(c.Segments) == 0 {
		return Segment{}
	}
	return slices.MinFunc(c.Segments, func(a, b Segment) int { return cmp.Compare(a.Checkpoint, b.Checkpoint) })
}

// Listed returns the segments that a status lists. An inline projection appears as one segment at the head of the log.
func (c Consumer) Listed(head int64) []Segment {
	if len(c.Segments) == 0 {
		return []Segment{{LastPartition: math.MaxInt32, Checkpoint: head}}
	}
	return c.Segments
}

// Workers returns the processes that hold a lease, sorted.
func (c Consumer) Workers() (workers []string) {
	for _, s := range c.Segments {
		if s.Worker != "" {
			workers = append(workers, s.Worker)
		}
	}
	slices.Sort(workers)
	return slices.Compact(workers)
}

// ReasonOf returns why the segment s does not advance, or "".
func (c Consumer) ReasonOf(s Segment) string {
	if c.State == "running" && s.Outdated {
		return registry.NeedsNewerCode
	}
	return c.Reason
}

// Age returns the time from t to the reading, or 0 for the zero time.
func (c Consumer) Age(t time.Time) time.Duration {
	if t.IsZero() {
		return 0
	}
	return max(c.At.Sub(t), 0)
}

// takeoverTime is how long a process with a heartbeat has to take the leases after a resume or switch.
const takeoverTime = 15 * time.Second

// noWorkerSince computes that field of s. A switch revokes leases without recording the time, so a build's last heartbeat
// is used instead.
func (c Consumer) noWorkerSince(s Segment) time.Time {
	if s.Leased {
		return time.Time{}
	}
	since := latest(s.ExpiresAt, s.CommittedAt, c.Since)
	switch b := c.Build; {
	case !s.ExpiresAt.IsZero():
		return since
	case !b.Deployed:
		return latest(since, b.SeenUntil)
	case c.State == "running" && c.Age(latest(since, b.switchedAt)) < takeoverTime:
		return time.Time{}
	}
	return c.At
}

func latest(times ...time.Time) time.Time { return slices.MaxFunc(times, time.Time.Compare) }
