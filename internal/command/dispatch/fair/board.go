// Package fair decides which command a dispatcher starts next. It divides the workers among tenants and command types,
// and applies limits, circuit breakers and retry budgets. It sets aside the commands of a receiver that is down. It does
// no I/O and is not safe for concurrent use.
//
// Commands wait in the lines of their lane, either in memory or in the table of package queue. A [Board] holds the
// former as items of type T, and knows when the first of the latter is due.
package fair

import (
	"cmp"
	"slices"
	"time"

	"github.com/daybook-go/daybook/internal/command/dispatch/limits"
	"github.com/daybook-go/daybook/internal/command/dispatch/queue"
	"github.com/daybook-go/daybook/internal/worker/headroom"
)

// Never is the wait for something that only an event can change.
const Never = limits.Never

// maxSpare limits the workers that serve other types and tenants while the regular ones are busy.
const maxSpare = 32

// Config configures a [Board].
type Config struct {
	Workers int
	// Places limits the commands that run without a worker. CallsOut reports whether those of a type may.
	Places   int
	CallsOut func(commandType string) bool
	// Lead is the number of turns by which a class is ahead of the next one.
	Lead int
	// Now is the clock of due times.
	Now func() time.Time
	// Limits enforces the limits of the types. It may be nil.
	Limits *limits.Member
}

// Board holds the lanes of one dispatcher.
type Board[T comparable] struct {
	cfg Config
	receivers

	// AddressOf returns whom an item calls. By default, items have no receivers.
	AddressOf func(T) Address

	// Halted stops all lanes, and Paused the lanes of some types.
	Halted bool
	Paused map[string]bool
	// WorkersOnly keeps commands from taking places.
	WorkersOnly bool

	// Starved is set if the last plan found commands that are due in the table, and that nothing but a worker or a place
	// under a limit may be missing for.
	Starved bool

	Lanes          map[queue.Lane]*Lane[T]
	tenants, types map[string]*share
	limited        map[*limits.Seat][]*Line[T] // the lines that waited only for a limit in the last plan
	waiting        map[*Line[T]]struct{}       // the lines that have items
	busy, placed   int                         // the commands on workers, and on places
	turn           int64                       // counts the starts
}

// share is the part of the workers that a tenant or a type uses.
type share struct {
	lanes, running int
	turn           int64 // of its latest start

	window *headroom.Window // nil except for a type that calls out
	placed int              // its running commands that have a place
}

// Lane is the state of the commands of one type and tenant.
type Lane[T comparable] struct {
	queue.Lane
	Lines [queue.Lines]Line[T]
	Breaker
	// Stored is set while the lane has a row, and Suspended while its tenant is not served.
	Stored, Suspended bool
	// UsedAt is when a command last started or arrived.
	UsedAt time.Time

	laneReceivers
	stems               stems
	ceilings            *ceilings // for the calls without a receiver; nil unless its type calls out
	tenant, commandType *share
	running             int
	quick               int // commands that have finished quickly since the last plan
}

// Line holds the commands of a lane that have the same priority.
type Line[T comparable] struct {
	Lane *Lane[T]
	Kind queue.Line
	// DueAt is when the first command in the table is due, or zero if none is known. From is the cursor of the line.
	DueAt time.Time
	From  queue.Cursor

	items []T
	turn  int64 // of its latest start
}

// ID returns the name of the line in the table.
func (l *Line[T]) ID() queue.LineOf { return queue.LineOf{Lane: l.Lane.Lane, Line: l.Kind} }

// HasDue reports whether a command of the line is due in the table.
func (l *Line[T]) HasDue(now time.Time) bool { return !l.DueAt.IsZero() && !l.DueAt.After(now) }

// NewBoard returns a board without lanes.
func NewBoard[T comparable](cfg Config) *Board[T] {
	return &Board[T]{
		cfg: cfg, Lanes: map[queue.Lane]*Lane[T]{}, tenants: map[string]*share{}, types: map[string]*share{},
		limited: map[*limits.Seat][]*Line[T]{}, waiting: map[*Line[T]]struct{}{},
		receivers: receivers{known: map[queue.Receiver]*Receiver{}, owed: map[queue.Receiver]int{}},
		AddressOf: func(T) Address { return Address{} },
	}
}

// Lane returns a lane, and creates it if necessary.
func (b *Board[T]) Lane(id queue.Lane) *Lane[T] {
	lane := b.Lanes[id]
	if lane == nil {
		lane = &Lane[T]{Lane: id, UsedAt: time.Now(), tenant: join(b.tenants, id.Tenant), commandType: join(b.types, id.Type)}
		if b.cfg.CallsOut != nil && b.cfg.CallsOut(id.Type) {
			lane.ceilings = new(ceilings)
			if t := lane.commandType; t.window == nil && b.cfg.Places > 0 {
				t.window = &headroom.Window{Workers: b.cfg.Workers, Max: b.cfg.Places}
			}
		}
		for kind := range lane.Lines {
			lane.Lines[kind] = Line[T]{Lane: lane, Kind: queue.Line(kind), turn: b.turn}
		}
		b.Lanes[id] = lane
	}
	return lane
}

func join(shares map[string]*share, name string) *share {
	if shares[name] == nil {
		shares[name] = &share{}
	}
	shares[name].lanes++
	return shares[name]
}

func leave(shares map[string]*share, name string) {
	if shares[name].lanes--; shares[name].lanes == 0 {
		delete(shares, name)
	}
}

// Forget removes the lanes that have no row, and were last used before a time.
func (b *Board[T]) Forget(before time.Time) {
	for id, lane := range b.Lanes {
		hasItems := slices.ContainsFunc(lane.Lines[:], func(l Line[T]) bool { return len(l.items) > 0 })
		if !lane.Stored && !lane.Changed && lane.running == 0 && !hasItems && lane.UsedAt.Before(before) {
			delete(b.Lanes, id)
			leave(b.tenants, id.Tenant)
			leave(b.types, id.Type)
		}
	}
}

// Add puts an item at the end of a line.
func (b *Board[T]) Add(l *Line[T], item T) {
	if len(l.items) == 0 && l.DueAt.IsZero() { // it has not been waiting, so it has earned no earlier turn
		l.turn = b.turn
	}
	l.items = append(l.items, item)
	b.waiting[l] = struct{}{}
}

// Remove takes an item out of a line.
func (b *Board[T]) Remove(l *Line[T], item T) {
	if i := slices.Index(l.items, item); i == 0 {
		clear(l.items[:1])
		l.items = l.items[1:]
	} else {
		l.items = slices.Delete(l.items, i, i+1)
	}
	if len(l.items) == 0 {
		l.items = nil
		delete(b.waiting, l)
	}
}

// Ticket is the right to run a command. Pass it to [Board.Finish].
type Ticket[T comparable] struct {
	Line *Line[T]
	// Limited is set if every attempt needs a ticket of its own.
	Limited bool
	// Placed is set if the command has a place instead of a worker.
	Placed bool
	// Answered is set by the holder if the handler has succeeded or refused, and Failed if an attempt has counted for a breaker.
	Answered, Failed bool
	// StartedAt is a time of Config.Now.
	StartedAt time.Time
	// Receiver is nil if the command has none.
	Receiver *Receiver
	// Aside, if positive, means that the command must not run, but wait so long for its receiver. The ticket needs no Finish.
	Aside time.Duration

	key    string
	seat   *limits.Seat
	began  time.Time
	window *headroom.Window // nil once it knows the outcome of call
	call   headroom.Call
}

// Next takes the item that should start now. If crowded is set, it uses only spare workers. If no item can start, the
// ticket has no line, and wait is the time after which one can, unless something happens before.
func (b *Board[T]) Next(crowded bool) (item T, ticket Ticket[T], wait time.Duration) {
	wait = Never
	if len(b.waiting) == 0 {
		return item, ticket, wait
	}
	var first *Line[T]
	now := b.cfg.Now()
	for l := range b.waiting {
		if !b.hasRoom(l, crowded) || first != nil && b.compare(l, first) >= 0 {
			continue
		}
		if in := b.itemDelay(l, now); in > 0 {
			wait = min(wait, in)
		} else {
			first = l
		}
	}
	if first == nil {
		return item, ticket, wait
	}
	item = first.items[0]
	to := b.AddressOf(item)
	receiver := b.receiverOf(first, to)
	if receiver != nil && b.mustStandAside(first, receiver, now) {
		b.Remove(first, item)
		return item, standAside(first, receiver), 0
	}
	seat := b.seatOf(first)
	if seat != nil && !seat.Start(first.Lane.Lane) { // another shard has just taken the place
		return b.Next(crowded)
	}
	b.Remove(first, item)
	ticket = b.start(first, seat)
	ticket.StartedAt = now
	ticket.key = to.Key
	ticket.Receiver = receiver
	if receiver != nil {
		b.startReceiver(first.Lane, receiver, now)
	}
	return item, ticket, 0
}

func (b *Board[T]) start(l *Line[T], seat *limits.Seat) Ticket[T] {
	lane := l.Lane
	ticket := Ticket[T]{Line: l, Limited: seat != nil, seat: seat, began: time.Now(), Placed: b.hasPlace(l)}
	lane.UsedAt = ticket.began
	b.count(l, ticket.Placed, 1)
	if l.Kind == queue.Check {
		return ticket
	}
	if ticket.window = lane.commandType.window; ticket.window != nil {
		ticket.call = ticket.window.Start(ticket.began)
	}
	lane.Breaker.start(ticket.began)
	return ticket
}

// occupy adds n to the workers that a lane uses, or to its places.
func (b *Board[T]) occupy(lane *Lane[T], placed bool, n int) {
	if placed {
		b.placed += n
		lane.commandType.placed += n
	} else {
		b.busy += n
	}
	lane.tenant.running += n
	lane.commandType.running += n
}

// count adds n to the running commands of a line.
func (b *Board[T]) count(l *Line[T], placed bool, n int) {
	lane := l.Lane
	b.occupy(lane, placed, n)
	lane.running += n
	if n > 0 {
		b.turn++
		l.turn = b.turn
		lane.tenant.turn = b.turn
	}
}

// quickCommand is the longest command for which it pays to claim the next one in advance.
const quickCommand = 100 * time.Millisecond

// Finish frees the worker of a ticket.
func (b *Board[T]) Finish(t Ticket[T]) {
	t.endCall()
	b.count(t.Line, t.Placed, -1)
	if t.Receiver != nil {
		b.finishReceiver(t)
	}
	t.adjustCeilings()
	if lane := t.Line.Lane; t.Answered {
		lane.stems.answer(t.key, lane.Open())
	}
	if t.seat != nil {
		t.seat.Finish(t.Line.Lane.Tenant, time.Since(t.began), t.Answered)
	}
	if time.Since(t.began) < quickCommand {
		t.Line.Lane.quick++
	}
}

// hasWorker reports whether a worker is free for a line. A type may take a spare worker while it uses fewer workers than
// are left, so each slow type leaves half of them to the others. So may a tenant, but not the last quarter.
// A command that may be over can take any of the first half, so that its type's hanging calls delay no cancellation.
// The calls of silent receivers do not count against the other receivers of their lane.
func (b *Board[T]) hasWorker(l *Line[T], crowded bool) bool {
	lane := l.Lane
	if b.busy < b.cfg.Workers && !crowded {
		return true
	}
	spare := min(b.cfg.Workers/4+1, maxSpare)
	left := min(b.cfg.Workers+spare-b.busy, spare)
	if l.Kind == queue.Check && !crowded && left > spare/2 {
		return true
	}
	if stalled := lane.stalled(); stalled > 0 && lane.running-stalled < left-spare/4 {
		return true
	}
	return len(b.types) > 1 && lane.commandType.running < left || len(b.tenants) > 1 && lane.tenant.running < left-spare/4
}

// compare is negative if the line x gets a worker before y. The tenant with fewer running commands goes first, so slow
// handlers gain nothing. Within a tenant the class decides, and then the same rule for types. Equals take turns.
func (b *Board[T]) compare(x, y *Line[T]) int {
	if x.Lane.tenant != y.Lane.tenant {
		return cmp.Or(x.Lane.tenant.running-y.Lane.tenant.running, cmp.Compare(x.Lane.tenant.turn, y.Lane.tenant.turn), cmp.Compare(x.turn, y.turn))
	}
	if urgency(x.Kind) != urgency(y.Kind) {
		lead := int64(b.cfg.Lead)
		return cmp.Compare(x.turn+urgency(x.Kind)*lead, y.turn+urgency(y.Kind)*lead)
	}
	return cmp.Or(x.Lane.running-y.Lane.running, cmp.Compare(x.turn, y.turn))
}

func urgency(kind queue.Line) int64 {
	switch kind {
	case queue.Urgent:
		return 0
	case queue.Bulk:
		return 2
	}
	return 1
}

// Delay returns how long a line admits no command, however many workers and places under its limit are free.
func (b *Board[T]) Delay(l *Line[T], now time.Time) time.Duration {
	return max(b.laneDelay(l, now), b.limitDelay(l))
}

// laneDelay is [Board.Delay] without the limit.
func (b *Board[T]) laneDelay(l *Line[T], now time.Time) time.Duration {
	lane := l.Lane
	switch {
	case b.Halted || lane.Suspended:
		return Never
	case l.Kind == queue.Check:
		return 0
	case b.Paused[lane.Type]:
		return Never
	}
	return lane.Breaker.delay(l.Kind, now)
}
