package consumer

import (
	"sync"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/worker/demand"
)

// signals passes the commits of workers to waiters in the same process, so that those need not poll the database. The
// store's epoch distinguishes consumers of the same name in different databases.
//
// It is process-wide because a waiter knows only its pool. Applications in one process share an entry only if they run
// the same consumer of the same store. An entry lasts for one lease term.
var signals = signalBoard{byKey: map[signalKey]*signal{}}

type signalKey struct {
	ref     Ref
	segment int
	epoch   uuid.UUID
}

type signalBoard struct {
	mu    sync.Mutex
	byKey map[signalKey]*signal
}

type signal struct {
	workers int
	reached Reached
	moved   backoff.Signal
}

// Reached is the progress of a worker in this process.
type Reached struct {
	// Applied is committed, so any later query sees its effects.
	Applied Progress
	// Home is the worker's Config.Home.
	Home any
	// BlockedPartitions lists the partitions in which Applied includes skipped events. It is never modified.
	BlockedPartitions map[int]struct{}
	// BlockedTenant is set if Applied may include skipped events in every partition; see Spec.ByTenant.
	BlockedTenant bool
	// Behind lists the tenants of which Applied includes events that wait in a backlog. It is never modified.
	Behind map[string]struct{}
	// TimelineStart is where the log resumed after its latest failover. Positions up to it may have been lost.
	TimelineStart int64
	// Pace takes the demands of a waiter while the worker is behind.
	Pace *demand.Pace
}

// ReachedBy returns the progress of a consumer with one segment, and a channel that is closed at its next commit or at
// the end of its lease term. The channel is nil if no worker in this process owns the consumer. Call ReachedBy before
// querying the database, so that no commit is missed.
func ReachedBy(ref Ref, epoch uuid.UUID) (Reached, <-chan struct{}) {
	signals.mu.Lock()
	defer signals.mu.Unlock()
	if s := signals.byKey[signalKey{ref, 0, epoch}]; s != nil {
		return s.reached, s.moved.After(s.moved.Generation())
	}
	return Reached{}, nil
}

func (b *signalBoard) enter(key signalKey, reached Reached) {
	b.mu.Lock()
	defer b.mu.Unlock()
	s := b.byKey[key]
	if s == nil {
		s = new(signal)
		b.byKey[key] = s
	}
	s.workers++ // briefly two, when one takes over from another
	s.reached = reached
}

// leave wakes all waiters, which must poll from now on.
func (b *signalBoard) leave(key signalKey) {
	b.mu.Lock()
	defer b.mu.Unlock()
	s := b.byKey[key]
	if s.workers--; s.workers == 0 {
		delete(b.byKey, key)
	}
	s.moved.Broadcast()
}

func (b *signalBoard) move(key signalKey, reached Reached) {
	b.mu.Lock()
	defer b.mu.Unlock()
	s := b.byKey[key]
	s.reached = reached
	s.moved.Broadcast()
}
