// Package demand decides when workers store their progress: at once if somebody waits for it, and otherwise on a tick
// that all workers of a process share.
//
// Each worker has a [Pace], and joins the [Board] of the store that it reads. Whoever waits for a checkpoint or for the
// rows of a view must ask, through an [Asker]. A demand affects only latency. If it is lost, the next tick serves the
// waiter.
package demand

import (
	"cmp"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// QuickTick is the tick of a worker that is attended, or that cannot hear demands.
	QuickTick = 20 * time.Millisecond
	// DefaultInterval is the time between the commits of a busy view that nobody waits for.
	DefaultInterval = 250 * time.Millisecond
	// MaxRest is the longest that any progress stays unstored. It is also the highest Board.Interval.
	MaxRest = time.Second
	// restIntervals is the number of intervals between checkpoints without effects.
	restIntervals = 4
	// maxAttention limits Demand.For, because any database role can send a notification.
	maxAttention = 10 * time.Second
)

// Demand asks workers for their progress.
type Demand struct {
	// Consumer names the workers, of any version and segment. If it is empty, all are asked.
	Consumer string `json:"consumer,omitempty"`
	// Position makes them work without a pause until they have stored it.
	Position int64 `json:"position,omitempty"`
	// For makes them use [QuickTick] for this long.
	For time.Duration `json:"for,omitempty"`
}

// Board passes demands to the workers of one store in this process. The zero value is ready to use. Set its fields before
// the first call.
type Board struct {
	// Interval replaces [DefaultInterval]. Unlike the default, it also applies while the board is not listening.
	Interval time.Duration
	// Expect, if set, is told of a position that a waiter knows to be committed.
	Expect func(position int64)
	// Known returns the highest position that the process has heard of. [Pace.Settle] needs it.
	Known func() int64
	// Need is held by each worker that has joined.
	Need Need

	listening, hasStandby atomic.Bool

	mu       sync.Mutex
	paces    map[*Pace]struct{}
	outgoing outgoing
}

// SetListening records whether notifications of other processes arrive.
func (b *Board) SetListening(on bool) { b.set(&b.listening, on) }

// Listening returns the value of [Board.SetListening].
func (b *Board) Listening() bool { return b.listening.Load() }

// SetStandby records whether the server has a standby, whose readers may be unable to ask.
func (b *Board) SetStandby(exists bool) { b.set(&b.hasStandby, exists) }

func (b *Board) set(fact *atomic.Bool, value bool) {
	if fact.Swap(value) == value {
		return
	}
	for _, p := range b.pacesOf("") {
		p.reconsider()
	}
}

// Ask passes d to the workers of this process.
func (b *Board) Ask(d Demand) {
	for _, p := range b.pacesOf(d.Consumer) {
		p.Reach(d.Position)
		p.Attend(min(d.For, maxAttention))
	}
}

func (b *Board) pacesOf(consumer string) (paces []*Pace) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for p := range b.paces {
		if consumer == "" || consumer == p.consumer {
			paces = append(paces, p)
		}
	}
	return paces
}

// Tick returns the tick of workers that nobody attends.
func (b *Board) Tick() time.Duration {
	if b.Listening() {
		return cmp.Or(b.Interval, DefaultInterval)
	}
	return cmp.Or(b.Interval, QuickTick)
}
