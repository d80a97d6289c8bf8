package parking

import (
	"container/heap"
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// Set is an owner's in-memory copy of its blocked keys, with a schedule of their retries. It is not safe for concurrent
// use.
type Set struct {
	owner       Owner
	byKey       map[Key]*entry
	due         dueHeap
	byPartition map[int]int      // number of keys per partition
	partitions  map[int]struct{} // cached result of Partitions
	counts      Counts
	oldestStale bool // counts.Oldest must be recomputed

	byTenant map[string]int      // number of keys per tenant
	backlogs map[string][]*entry // by tenant; they are in byKey too, but are neither counted nor scheduled
	behind   map[string]struct{} // cached result of Behind
	holders  map[string]*entry   // the keys with HoldsFrom, by tenant
}

// entry is a blocked key with the state that is not stored.
type entry struct {
	BlockedKey
	item      *RedriveItem // the running redrive item of its dead letter
	dueAt     time.Time    // of its next retry or drain
	heapIndex int          // -1 if it is not scheduled
	// wasParked is set if the key has been parked, or may have been under a previous owner.
	wasParked bool
}

// Load reads the blocked keys of the partitions from first to last, inclusive. Call it after the lease is acquired.
func Load(ctx context.Context, q pgsql.DB, o Owner, first, last int) (*Set, error) {
	s := &Set{owner: o, byKey: map[Key]*entry{}, byPartition: map[int]int{}, byTenant: map[string]int{}, backlogs: map[string][]*entry{}}
	s.holders = map[string]*entry{}
	rows, _ := q.Query(ctx, o.sql(loadSQL), o.Consumer, o.Version, first, last)
	var key BlockedKey
	var due *time.Time
	var from, to, previous, holdsFrom int64
	targets := []any{
		&key.Topic, &key.PartitionKey, &key.Partition, &key.State, &due, &from, &to, &previous, &key.Queued, &key.Since, &key.Tenant, &key.LastPartition,
		&holdsFrom,
	}
	_, err := pgx.ForEachRow(rows, targets, func() error {
		key.First, key.Last, key.Previous = eventstore.PositionAt(from), eventstore.PositionAt(to), eventstore.PositionAt(previous)
		key.HoldsFrom = eventstore.PositionAt(holdsFrom)
		key.DueAt = time.Time{}
		if due != nil {
			key.DueAt = *due
		}
		s.put(key, time.Time{}).wasParked = key.State != Retrying && key.Tenant == ""
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("parking: read the blocked keys of %q: %w", o.Consumer, err)
	}
	return s, nil
}

// Owner returns the consumer that the set belongs to.
func (s *Set) Owner() Owner { return s.owner }

// Len returns the number of blocked keys and backlogs.
func (s *Set) Len() int { return len(s.byKey) }

// Partitions returns the partitions that have blocked keys, or nil. The map is never modified, so other
// goroutines may read it.
func (s *Set) Partitions() map[int]struct{} {
	if s.partitions == nil && len(s.byPartition) > 0 {
		s.partitions = make(map[int]struct{}, len(s.byPartition))
		for p := range s.byPartition {
			s.partitions[p] = struct{}{}
		}
	}
	return s.partitions
}

// Get returns the state of k, and false if k is not blocked.
func (s *Set) Get(k Key) (BlockedKey, bool) {
	if e, ok := s.byKey[k]; ok {
		return e.BlockedKey, true
	}
	return BlockedKey{}, false
}

// firstDue returns the key whose retry or drain has been due the longest.
func (s *Set) firstDue(now time.Time) (BlockedKey, bool) {
	if len(s.due) > 0 && !s.due[0].dueAt.After(now) {
		return s.due[0].BlockedKey, true
	}
	return BlockedKey{}, false
}

// nextDue returns the time of the next retry or drain, and false if none is scheduled.
func (s *Set) nextDue() (time.Time, bool) {
	if len(s.due) > 0 {
		return s.due[0].dueAt, true
	}
	return time.Time{}, false
}

// Postpone reschedules a key that is Retrying or Draining. The new time is not stored.
func (s *Set) Postpone(k Key, at time.Time) {
	if e, ok := s.byKey[k]; ok && e.State != Parked {
		s.schedule(e, at)
	}
}

// capDueTimes makes no key due later than at. The new times are not stored.
func (s *Set) capDueTimes(at time.Time) {
	for _, e := range s.byKey {
		if e.heapIndex >= 0 && e.dueAt.After(at) {
			s.schedule(e, at)
		}
	}
}

// Suspend removes a key from the schedule until one of its messages is held or its state changes.
func (s *Set) Suspend(k Key) {
	if e, ok := s.byKey[k]; ok && e.heapIndex >= 0 {
		heap.Remove(&s.due, e.heapIndex)
	}
}

// Counts returns the number of keys in each state.
func (s *Set) Counts() Counts {
	if s.oldestStale {
		s.oldestStale, s.counts.Oldest = false, time.Time{}
		for _, e := range s.byKey {
			if e.Tenant == "" {
				s.counts.Oldest = backoff.Earliest(s.counts.Oldest, e.Since)
			}
		}
	}
	return s.counts
}

// put adds or updates a key. A draining key becomes due at now.
func (s *Set) put(key BlockedKey, now time.Time) *entry {
	if key.Tenant != "" {
		return s.putBacklog(key)
	}
	e, ok := s.byKey[key.Key]
	if ok {
		s.count(e.State, -1)
	} else {
		e = &entry{heapIndex: -1}
		s.byKey[key.Key] = e
		s.byPartition[key.Partition]++
		s.byTenant[tenancy.OfKey(key.PartitionKey)]++
		s.partitions = nil
		if !s.oldestStale {
			s.counts.Oldest = backoff.Earliest(s.counts.Oldest, key.Since)
		}
	}
	s.dropHolder(e)
	e.BlockedKey = key
	if !key.HoldsFrom.IsZero() {
		s.holders[tenancy.OfKey(key.PartitionKey)] = e
	}
	e.wasParked = e.wasParked || key.State == Parked
	s.count(key.State, 1)
	switch key.State {
	case Retrying:
		s.schedule(e, key.DueAt)
	case Draining:
		s.schedule(e, now)
	default:
		s.Suspend(key.Key)
	}
	return e
}

func (s *Set) remove(k Key) {
	e, ok := s.byKey[k]
	if !ok {
		return
	}
	delete(s.byKey, k)
	if e.Tenant != "" {
		s.removeBacklog(e)
		return
	}
	if e.heapIndex >= 0 {
		heap.Remove(&s.due, e.heapIndex)
	}
	s.count(e.State, -1)
	s.dropHolder(e)
	tenant := tenancy.OfKey(k.PartitionKey)
	if s.byTenant[tenant]--; s.byTenant[tenant] == 0 {
		delete(s.byTenant, tenant)
	}
	if s.byPartition[e.Partition]--; s.byPartition[e.Partition] == 0 {
		delete(s.byPartition, e.Partition)
		s.partitions = nil
	}
	s.oldestStale = s.oldestStale || !e.Since.After(s.counts.Oldest)
}

func (s *Set) dropHolder(e *entry) {
	if !e.HoldsFrom.IsZero() {
		delete(s.holders, tenancy.OfKey(e.PartitionKey))
	}
}

// WaitsFor reports whether a key of a tenant holds up a commit.
func (s *Set) WaitsFor(tenant string) bool { return s.holders[tenant] != nil }

// WaitsAfter reports whether a key holds up a commit that the checkpoint has not passed.
func (s *Set) WaitsAfter(checkpoint eventstore.Position) bool {
	for _, e := range s.holders {
		if e.HoldsFrom.After(checkpoint) {
			return true
		}
	}
	return false
}

func (s *Set) count(state State, n int) {
	switch state {
	case Retrying:
		s.counts.Retrying += n
	case Parked:
		s.counts.Parked += n
	case Draining:
		s.counts.Draining += n
	}
}

func (s *Set) schedule(e *entry, at time.Time) {
	e.dueAt = at
	if e.heapIndex >= 0 {
		heap.Fix(&s.due, e.heapIndex)
		return
	}
	heap.Push(&s.due, e)
}

// dueHeap orders entries by due time.
type dueHeap []*entry

func (h dueHeap) Len() int           { return len(h) }
func (h dueHeap) Less(i, j int) bool { return h[i].dueAt.Before(h[j].dueAt) }
func (h dueHeap) Swap(i, j int)      { h[i], h[j] = h[j], h[i]; h[i].heapIndex, h[j].heapIndex = i, j }

// Push implements [heap.Interface].
func (h *dueHeap) Push(key any) {
	e := key.(*entry)
	e.heapIndex = len(*h)
	*h = append(*h, e)
}

// Pop implements [heap.Interface].
func (h *dueHeap) Pop() any {
	old := *h
	e := old[len(old)-1]
	old[len(old)-1] = nil
	*h, e.heapIndex = old[:len(old)-1], -1
	return e
}

const loadSQL = `
SELECT topic, sequence, partition, state, due_at, first_position, last_position, previous, queued, since,
       CASE WHEN last_partition IS NULL THEN '' ELSE {schema}.tenant_of(sequence) END, coalesce(last_partition, 0), coalesce(holds_from, 0)
  FROM {schema}.parked WHERE consumer = $1 AND version = $2 AND partition BETWEEN $3 AND $4`

// Degraded is the health state of a worker that has blocked keys. The worker stays ready, because it still processes
// all other keys.
const Degraded = "degraded"

// Counts holds the number of blocked keys in each state. Oldest is the time since when the oldest one is blocked, or
// zero.
type Counts struct {
	Retrying, Parked, Draining int
	Oldest                     time.Time
}

// Summary describes the counts for operators. It is empty if no key is blocked.
func (c Counts) Summary() string {
	n := c.Retrying + c.Parked + c.Draining
	if n == 0 {
		return ""
	}
	return fmt.Sprintf("%d partition keys are blocked since %s: %d retrying, %d parked (see `daybook deadletter list`), %d draining",
		n, c.Oldest.UTC().Format(time.RFC3339), c.Retrying, c.Parked, c.Draining)
}

// Add returns the sum of c and d.
func (c Counts) Add(d Counts) Counts {
	c.Oldest = backoff.Earliest(c.Oldest, d.Oldest)
	c.Retrying, c.Parked, c.Draining = c.Retrying+d.Retrying, c.Parked+d.Parked, c.Draining+d.Draining
	return c
}
