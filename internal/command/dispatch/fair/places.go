package fair

import (
	"time"

	"github.com/daybook-go/daybook/internal/command/dispatch/queue"
)

// A command that calls an outside party mostly waits, so it need not take a worker. It runs on a place instead, if its
// type has one free. Each type earns its places in a window of package headroom, and all share Config.Places.

// hasPlace reports whether a place is free for a line. Each type leaves a quarter of the remaining ones to the others.
func (b *Board[T]) hasPlace(l *Line[T]) bool {
	t := l.Lane.commandType
	return t.window != nil && l.Kind != queue.Check && !b.WorkersOnly && t.placed < min(t.window.Places(), 3*(b.cfg.Places-b.placed))
}

// hasRoom reports whether a line can get a place or a worker below its ceiling. If none is free, the window of its type learns of that.
func (b *Board[T]) hasRoom(l *Line[T], crowded bool) bool {
	if lane := l.Lane; lane.ceilings != nil && !lane.ceilings.admits(l.Kind, lane.running) {
		return false
	}
	if !crowded && b.hasPlace(l) || b.hasWorker(l, crowded) {
		return true
	}
	if w := l.Lane.commandType.window; w != nil && !crowded && !b.WorkersOnly {
		w.Want()
	}
	return false
}

// Places returns how many places the types have earned.
func (b *Board[T]) Places() (n int) {
	for _, t := range b.types {
		if t.window != nil {
			n += t.window.Places()
		}
	}
	return min(n, b.cfg.Places)
}

// HasPlaces reports whether a type has earned places that it may use.
func (b *Board[T]) HasPlaces(commandType string) bool {
	t := b.types[commandType]
	return t != nil && t.window != nil && !b.WorkersOnly && t.window.Places() > 0
}

// Placed returns the number of places in use.
func (b *Board[T]) Placed() int { return b.placed }

// endCall passes the outcome of a ticket to its window, once.
func (t *Ticket[T]) endCall() {
	if t.window != nil {
		t.window.Finish(t.call, time.Now(), !t.Answered)
		t.window = nil
	}
}
