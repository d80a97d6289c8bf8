package fair

import (
	"math/rand/v2"
	"time"

	"github.com/daybook-go/daybook/internal/command/dispatch/limits"
	"github.com/daybook-go/daybook/internal/command/dispatch/queue"
)

const (
	// A command that is set aside is due after one to two times asideFor, unless it is recalled. Its delay is a multiple of
	// asideStep, so that many share a claim.
	asideFor  = 5 * time.Minute
	asideStep = 10 * time.Second
	// Each turn of a receiver recalls recallsPerTurn commands, so its rate doubles while it answers.
	recallsPerTurn = 2
	// maxSifted limits the commands that one claim takes only to find those of other receivers.
	maxSifted = 500
)

// mustStandAside reports whether the first item of a line must wait for its receiver, although its lane admits it.
func (b *Board[T]) mustStandAside(l *Line[T], r *Receiver, now time.Time) bool {
	lane := l.Lane
	switch {
	case lane.Open(): // the probe should go to a receiver that has not failed
		return r.failing && len(l.items) > 1
	case r.breaker.Open() && (r.running > 0 || r.breaker.ProbeAt.After(now)):
		return true
	case l.Kind == queue.Retry && r.breaker.RetriesAt.After(now), !r.ceilings.admits(l.Kind, r.running):
		return true
	case b.busy >= b.cfg.Workers && r.silent() && (r.running > 0 || lane.stalled() > b.cfg.Workers/2):
		return true // spare workers are for receivers that answer
	}
	seat := b.seatOf(l)
	return seat != nil && leavesLastPlace(lane, r, seat, now)
}

// leavesLastPlace reports whether a receiver would take the last place under a limit, and its call may hang there.
func leavesLastPlace[T comparable](lane *Lane[T], r *Receiver, seat *limits.Seat, now time.Time) bool {
	used, all := seat.Places()
	free := all - used
	if lane.Tenant != "" { // the limit may keep one for other tenants
		free--
	}
	switch {
	case all == 0 || free > 1:
		return false
	case r.running == 0:
		return r.yieldUntil.After(now) || r.silent() && lane.stalled() > 0
	}
	alone := time.Since(lane.otherAt) > rememberReceiver
	return !r.answered || !alone && (r.silent() || r.running >= used-lane.stalled())
}

// standAside returns the ticket of an item that is set aside. Commands are recalled in the order of their delays. Behind
// an open breaker that order is random, so that a run of poison commands cannot keep it open.
func standAside[T comparable](l *Line[T], r *Receiver) Ticket[T] {
	l.Lane.sift += 2
	l.Lane.UsedAt = time.Now()
	r.asideAt = time.Now()
	ticket := Ticket[T]{Line: l, Receiver: r, Aside: asideFor}
	if r.breaker.Open() {
		ticket.Aside += rand.N(asideFor).Truncate(asideStep)
	}
	return ticket
}

func (l *laneReceivers) takeSifted() int {
	n := min(l.sift, maxSifted)
	l.sift = 0
	return n
}

// OwesRecalls reports whether [Board.TakeRecalls] may return something.
func (b *Board[T]) OwesRecalls() bool { return len(b.owed) > 0 }

// TakeRecalls returns the commands that finished turns have made room for. It keeps those of the receivers in except.
func (b *Board[T]) TakeRecalls(except map[queue.Receiver]bool) (recalls []queue.Recall) {
	for id, n := range b.owed {
		if !except[id] {
			recalls = append(recalls, queue.Recall{Receiver: id, Commands: n})
			delete(b.owed, id)
		}
	}
	return recalls
}
