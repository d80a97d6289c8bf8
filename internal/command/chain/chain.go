// Package chain lets the commands of one process build on each other's appends before those are committed, so that
// commands on one stream share a transaction.
//
// A command decides on the state that the last [Tip] of each stream leaves, adds its own tips to the store's [Table], and
// hands its append to the store with a [Link]. The store commits an append only together with, or after, those that it
// builds on. docs/adr/hot-streams.md has the reasons.
package chain

import (
	"context"
	"sync"

	"github.com/daybook-go/daybook/eventstore"
)

// Store is what commands need from the store that owns a [Table].
type Store interface {
	// Linked returns an appender for one append, which then follows the link.
	Linked(*Link) eventstore.LockedStreams
	// LockTurn waits until no other process has the turn of any of the streams, and takes them in the given order. It
	// returns nil if that takes too long or fails. A turn keeps nobody from appending.
	LockTurn(context.Context, ...eventstore.StreamID) (unlock func())
}

// Link tells the store what one append builds on.
type Link struct {
	// Fate is settled by the store once it has queued the append, and otherwise by the command.
	Fate *Fate
	// After has the appends whose events the decision has seen, and that were not committed then.
	After []*Fate
	// Unread is set if the decision has seen a state that may not have been read. A group commit checks its last event.
	Unread bool
	// Independent lets the store send the append on its own if no group stores it.
	Independent bool
	// More is set if another command waits to follow this one, so that a group need not start yet.
	More bool
	// Queued is called by the appending goroutine when later appends can follow this one. It may be called twice.
	Queued func()
}

// Rejection is the error of a linked append that was certainly not stored. The command must decide again.
type Rejection struct {
	// Overtaken is set if the cause is the failure of an earlier append.
	Overtaken bool
	// Changed lists the streams that were locked by another transaction, or did not end as expected.
	Changed []eventstore.StreamID
}

func (*Rejection) Error() string { return "the append could not share a transaction" }

// Fate says whether a group commit has stored an append. It is safe for concurrent use.
type Fate struct {
	once      sync.Once
	settled   chan struct{}
	committed bool
}

// NewFate returns the fate of an append that is not settled yet.
func NewFate() *Fate { return &Fate{settled: make(chan struct{})} }

// Settle records the fate. Only the first call counts. An append whose commit is unconfirmed counts as not committed.
func (f *Fate) Settle(committed bool) {
	f.once.Do(func() {
		f.committed = committed
		close(f.settled)
	})
}

// Settled returns a channel that is closed by [Fate.Settle].
func (f *Fate) Settled() <-chan struct{} { return f.settled }

// Pending reports whether the fate is still open.
func (f *Fate) Pending() bool {
	select {
	case <-f.settled:
		return false
	default:
		return true
	}
}

// Committed reports whether later appends can rely on this one.
func (f *Fate) Committed() bool { return !f.Pending() && f.committed }

// Failed reports whether later appends must not build on this one.
func (f *Fate) Failed() bool { return !f.Pending() && !f.committed }
