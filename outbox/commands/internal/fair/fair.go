// Package fair divides a dispatcher's buffer and workers among tenants. It does no I/O and is not safe for concurrent use.
//
// A tenant's commands beyond its quota stay in the outbox, and only their position range is remembered. Reading therefore
// never pauses for one tenant.
package fair

import (
	"cmp"
	"time"

	"github.com/daybook-go/daybook/eventstore"
)

// Size is an amount of buffered commands.
type Size struct{ Count, Bytes int }

// Range holds the first and the last position of commands in one partition.
type Range struct{ From, Through int64 }

// Share is the part of a dispatcher that one tenant uses.
type Share struct {
	Tenant string
	Size
	// Ready counts the keys that wait only for a worker, and Running the commands that have one.
	Ready, Running int
	// Unread holds the commands that were left in the outbox, by partition.
	Unread map[int]Range
	// Since is when the first command was sent, and Seen is the number of commands.
	Since time.Time
	Seen  int

	started time.Time
}

// Start records that a command has got a worker. s may be nil.
func (s *Share) Start() {
	if s != nil {
		s.Running, s.started = s.Running+1, time.Now()
	}
}

// Stop reverses [Share.Start].
func (s *Share) Stop() {
	if s != nil {
		s.Running--
	}
}

// Compare is negative if s gets the next worker rather than other. The tenant with fewer running commands goes first, so
// slow handlers gain nothing. Among equals, they take turns.
func (s *Share) Compare(other *Share) int {
	if s == other || s == nil || other == nil {
		return 0
	}
	return cmp.Or(s.Running-other.Running, s.started.Compare(other.started))
}

// Quiet reports whether all commands of the tenant could run at once on a number of workers.
func (s *Share) Quiet(workers int) bool { return s != nil && s.Count <= workers && len(s.Unread) == 0 }

// Advance removes the positions up to through from the ranges that were read.
func (s *Share) Advance(read map[int]Range, through int64) {
	for partition, was := range read {
		r := s.Unread[partition]
		r.From = max(r.From, min(through, was.Through)+1)
		if s.Unread[partition] = r; r.From > r.Through {
			delete(s.Unread, partition)
		}
	}
}

// Shares holds the tenants that have unfinished commands.
type Shares struct {
	All map[string]*Share
	// Paused holds the tenants whose commands must wait.
	Paused map[string]bool
}

// Of returns the share of a tenant, and creates it if necessary.
func (s *Shares) Of(tenant string) *Share {
	if s.All[tenant] == nil {
		if s.All == nil {
			s.All = map[string]*Share{}
		}
		s.All[tenant] = &Share{Tenant: tenant, Unread: map[int]Range{}}
	}
	return s.All[tenant]
}

// Release forgets a share if it is empty.
func (s *Shares) Release(share *Share) {
	if share.Count == 0 && len(share.Unread) == 0 {
		delete(s.All, share.Tenant)
	}
}

// Buffer describes the dispatcher's buffer.
type Buffer struct {
	Used, Limit Size
	// Depth is the number of ready keys that keep the workers busy.
	Depth int
}

func (b Buffer) load() float64 {
	return max(float64(b.Used.Count)/float64(b.Limit.Count), float64(b.Used.Bytes)/float64(b.Limit.Bytes))
}

// quota shrinks as the buffer fills, so that hundreds of tenants with failing commands leave room for the others.
func (b Buffer) quota() Size {
	parts := 1000
	if load := b.load(); load < 0.5 {
		parts = 4
	} else if load < 0.75 {
		parts = 100
	}
	return Size{b.Limit.Count/parts + 1, b.Limit.Bytes / parts}
}

// Admit reports whether a command that was just read may be buffered. Otherwise it records the command as unread.
func (s *Shares) Admit(tenant string, e *eventstore.RecordedEvent, b Buffer) bool {
	share, quota := s.Of(tenant), b.quota()
	share.Since, share.Seen = cmp.Or(share.Since, e.RecordedAt), share.Seen+1
	if !s.Paused[tenant] && len(share.Unread) == 0 && share.Ready < b.Depth && share.Count < quota.Count && share.Bytes < quota.Bytes {
		return true
	}
	share.Unread[e.Partition] = Range{cmp.Or(share.Unread[e.Partition].From, e.Position.Ordinal()), e.Position.Ordinal()}
	return false
}

// Due returns the tenant whose unread commands should be read next and the size of that page, or nil. It leaves a tenth
// of the buffer to the tenants that have nothing unread.
func (s *Shares) Due(b Buffer) (due *Share, page Size) {
	if b.load() >= 0.9 {
		return nil, page
	}
	quota := b.quota()
	for _, share := range s.All {
		room := Size{min(quota.Count-share.Count, b.Depth), quota.Bytes - share.Bytes}
		if len(share.Unread) > 0 && !s.Paused[share.Tenant] && share.Ready <= b.Depth/2 && 2*room.Count >= min(quota.Count, b.Depth) && room.Bytes > 0 &&
			(due == nil || share.Compare(due) < 0) {
			due, page = share, room
		}
	}
	return due, page
}
