package chain

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/daybook-go/daybook/eventstore"
)

// Table has the tips of one store's streams. It holds only those of running commands, and is safe for concurrent use.
type Table struct {
	Store
	// Quiet is the number of running commands up to which the store does not count as busy.
	Quiet int32

	commands atomic.Int32
	mu       sync.Mutex
	tips     map[eventstore.StreamID][]*Tip // oldest first
	turns    turns
}

// Tip is the end of a stream after one append. A stream that the append only checks has a tip too, which keeps later
// appends behind that check.
type Tip struct {
	Stream  eventstore.StreamID
	Version eventstore.Version
	Fate    *Fate
	// State lets the next command continue from here. It must not change.
	State any

	followed atomic.Bool
}

// Followed reports whether a later command has built on t.
func (t *Tip) Followed() bool { return t.followed.Load() }

// Base is the state of a stream on which a command has decided.
type Base struct {
	Version eventstore.Version
	// Fate is that of the tip from which the state was taken, or nil.
	Fate *Fate
}

// Enter counts a running command until Leave is called.
func (t *Table) Enter() { t.commands.Add(1) }

// Leave ends the count of [Table.Enter].
func (t *Table) Leave() { t.commands.Add(-1) }

// Busy reports whether so many commands run that their appends should share transactions.
func (t *Table) Busy() bool { return t.commands.Load() > t.Quiet }

// Last returns the newest tip of the stream that has not failed, or nil.
func (t *Table) Last(stream eventstore.StreamID) *Tip {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.last(stream)
}

func (t *Table) last(stream eventstore.StreamID) *Tip {
	for _, tip := range slices.Backward(t.tips[stream]) {
		if !tip.Fate.Failed() {
			return tip
		}
	}
	return nil
}

// Extend adds the tips of one append, if each continues its stream from the base with the same index. Otherwise it adds
// none, and returns false.
func (t *Table) Extend(tips []*Tip, bases []Base) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	for i, tip := range tips {
		if !bases[i].continues(t.last(tip.Stream)) {
			return false
		}
	}
	if t.tips == nil {
		t.tips = map[eventstore.StreamID][]*Tip{}
	}
	for _, tip := range tips {
		if last := t.last(tip.Stream); last != nil {
			last.followed.Store(true)
		}
		t.tips[tip.Stream] = append(t.tips[tip.Stream], tip)
	}
	return true
}

func (b Base) continues(last *Tip) bool {
	switch {
	case b.Fate != nil && b.Fate.Failed():
		return false
	case last == nil:
		return true
	}
	return last.Fate == b.Fate || last.Fate.Committed() && last.Version <= b.Version
}

// Remove removes the tips of a settled append. If that was committed, it also removes the older tips of its streams,
// which must not become the last again.
func (t *Table) Remove(tips []*Tip) {
	t.turns.noteAppend(tips)
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, tip := range tips {
		list := t.tips[tip.Stream]
		i := slices.Index(list, tip)
		switch {
		case i < 0:
			continue
		case tip.Fate.Committed():
			list = slices.Delete(list, 0, i+1)
		default:
			list = slices.Delete(list, i, i+1)
		}
		if len(list) == 0 {
			delete(t.tips, tip.Stream)
		} else {
			t.tips[tip.Stream] = list
		}
	}
}

// Drain waits until the appends that the streams have now are settled, or until ctx ends.
func (t *Table) Drain(ctx context.Context, streams []eventstore.StreamID) {
	var fates []*Fate
	t.mu.Lock()
	for _, stream := range streams {
		for _, tip := range t.tips[stream] {
			fates = append(fates, tip.Fate)
		}
	}
	t.mu.Unlock()
	for _, f := range fates {
		select {
		case <-f.Settled():
		case <-ctx.Done():
			return
		}
	}
}
