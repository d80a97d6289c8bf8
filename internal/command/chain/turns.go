package chain

import (
	"context"
	"sync"
	"time"

	"github.com/daybook-go/daybook/eventstore"
)

const (
	// turnLength is how long a turn admits commands after its first append. It is several times the cost of a change of turns.
	turnLength = 50 * time.Millisecond
	// turnPause is how long a busy turn waits for another command after its last one has left.
	turnPause = time.Millisecond
	// busyTurn is the number of commands at once from which a turn counts as busy.
	busyTurn = 4
	// roundLength limits the wait for a turn and its length together, so that turns get shorter among many processes.
	roundLength = 250 * time.Millisecond
	// maxHold ends a turn in which a command is slow or hangs.
	maxHold = 500 * time.Millisecond
)

// turns makes processes take turns on streams that several of them write constantly. Otherwise each commit of one
// process would void the decisions that wait in all others. Turns only avoid that waste; correctness does not depend on
// them.
type turns struct {
	mu       sync.Mutex
	contests map[eventstore.StreamID]*contest
}

// turn is one process's time on contested streams that are used together. It admits commands until one of their appends
// ends after closesAt, and ends when its commands have left. The mutex of [turns] guards its fields.
type turn struct {
	contests []*contest
	commands int
	busy     bool
	asked    time.Time // when the wait for the locks began
	locked   bool
	closesAt time.Time // zero until the first append has ended
	closed   bool
	begun    chan struct{} // closed when the wait for the locks is over
	empty    chan struct{} // receives a value when the last command leaves
	ended    chan struct{}
}

// JoinTurn adds a command to this process's turn on those of its streams that are contested, and waits for the next turn
// if none is open. Call leave when the command's append has ended. It is nil if the command goes on without a turn.
func (t *Table) JoinTurn(ctx context.Context, streams ...eventstore.StreamID) (leave func()) {
	own, earlier := t.join(ctx, streams)
	if earlier != nil {
		waiting, cancel := context.WithTimeout(ctx, contestLength)
		defer cancel()
		for earlier != nil {
			select {
			case <-earlier.ended:
				own, earlier = t.join(ctx, streams)
			case <-waiting.Done():
				return nil
			}
		}
	}
	if own == nil {
		return nil
	}
	select {
	case <-own.begun:
	case <-ctx.Done():
	}
	return func() { t.turns.leave(own) }
}

// join adds a command to the open turn on its contested streams, or else to a new one. If another turn is in the way of
// that, join closes it and returns it as earlier. Both results are nil if no stream is contested.
func (t *Table) join(ctx context.Context, streams []eventstore.StreamID) (own, earlier *turn) {
	t.turns.mu.Lock()
	defer t.turns.mu.Unlock()
	used := t.turns.use(streams)
	if len(used) == 0 {
		return nil, nil
	}
	if own = onlyTurn(used); own == nil || own.closed {
		group := t.turns.withPartners(used)
		for _, c := range group {
			if c.turn != nil {
				earlier = c.turn
				earlier.closed = true
			}
		}
		if earlier != nil {
			return nil, earlier
		}
		own = &turn{contests: group, asked: time.Now(), begun: make(chan struct{}), empty: make(chan struct{}, 1), ended: make(chan struct{})}
		for _, c := range group {
			c.turn = own
		}
		go t.take(context.WithoutCancel(ctx), own) // the turn serves other callers too
	}
	own.commands++
	own.busy = own.busy || own.commands >= busyTurn
	return own, nil
}

// onlyTurn returns the turn of the contests, or nil if they have none or several. It may lack some of them. That only risks
// a conflict, and the next turn will have them.
func onlyTurn(contests []*contest) (only *turn) {
	for _, c := range contests {
		if only == nil {
			only = c.turn
		} else if c.turn != nil && c.turn != only {
			return nil
		}
	}
	return only
}

// take locks the streams of a new turn, and unlocks them when the turn is over.
func (t *Table) take(ctx context.Context, own *turn) {
	defer t.turns.end(own)
	unlock := t.LockTurn(ctx, lockOrder(own.contests)...)
	t.turns.begin(own, unlock != nil)
	if unlock == nil {
		return
	}
	defer unlock()
	limit := time.After(maxHold)
	var paused <-chan time.Time
	for over := false; !over; {
		select {
		case <-own.empty:
			paused = time.After(t.turns.pause(own))
		case <-paused:
			over = t.turns.closeIfEmpty(own)
		case <-limit:
			over = true
		}
	}
}

// begin lets the commands of a turn go on. Without the locks, its contests end, so that the next commands do not wait in
// vain too.
func (t *turns) begin(own *turn, locked bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	own.locked = locked
	if !locked {
		for _, c := range own.contests {
			c.until = time.Time{}
		}
	}
	close(own.begun)
}

// noteAppend updates the turns on the streams of a settled append.
func (t *turns) noteAppend(tips []*Tip) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, tip := range tips {
		if c := t.contests[tip.Stream]; c != nil && c.turn != nil && c.turn.locked {
			c.current = tip.Fate.Committed()
			c.turn.closeIfDue(time.Now())
		}
	}
}

// closeIfDue is called at the end of each append. The first starts the turn's length, so that the reads before it do not
// use that up on a distant database.
func (t *turn) closeIfDue(now time.Time) {
	if t.closesAt.IsZero() {
		t.closesAt = now.Add(min(turnLength, roundLength-now.Sub(t.asked)))
	}
	t.closed = t.closed || !now.Before(t.closesAt)
}

func (t *turns) leave(own *turn) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if own.locked { // its commands may append without tips
		own.closeIfDue(time.Now())
	}
	if own.commands--; own.commands == 0 {
		select {
		case own.empty <- struct{}{}:
		default:
		}
	}
}

// pause returns how long an empty turn waits for another command. The callers of one commit leave together, and those of a
// busy turn tend to return at once.
func (t *turns) pause(own *turn) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	if own.busy && !own.closed {
		return turnPause
	}
	return 0
}

func (t *turns) closeIfEmpty(own *turn) (empty bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	own.closed = own.closed || own.commands == 0
	return own.commands == 0
}

func (t *turns) end(own *turn) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, c := range own.contests {
		c.turn = nil
		c.current = false
	}
	close(own.ended)
}
