package chain

import (
	"context"
	"maps"
	"sync"
	"time"

	"github.com/daybook-go/daybook/eventstore"
)

const (
	// contestLength is how long a stream counts as contested after the last sign of another writer.
	contestLength = time.Second
	// maxContests limits the streams for which a process takes turns.
	maxContests = 256
)

// turns makes processes take turns on a stream that several of them write constantly. Otherwise each commit of one
// process would void the decisions that wait in all others. Turns only avoid that waste; correctness does not depend on
// them.
type turns struct {
	mu       sync.Mutex
	contests map[eventstore.StreamID]*contest
}

type contest struct {
	until time.Time
	turn  *turn // the latest turn, or nil
}

// turn admits commands until the first of their appends has ended. The others then have their turn while this process's
// callers prepare their next commands.
type turn struct {
	commands int
	begun    bool // the wait for the lock is over
	closed   bool
	unlock   func()
	ended    chan struct{}
}

// Contest records that another process has written a stream for which commands wait in this one.
func (t *Table) Contest(stream eventstore.StreamID) {
	now := time.Now()
	t.turns.mu.Lock()
	defer t.turns.mu.Unlock()
	if c := t.turns.contests[stream]; c != nil {
		c.until = now.Add(contestLength)
		return
	}
	if t.turns.contests == nil {
		t.turns.contests = map[eventstore.StreamID]*contest{}
	}
	maps.DeleteFunc(t.turns.contests, func(_ eventstore.StreamID, c *contest) bool { return now.After(c.until) })
	if len(t.turns.contests) < maxContests {
		t.turns.contests[stream] = &contest{until: now.Add(contestLength)}
	}
}

// Contested reports whether commands take turns on the stream.
func (t *Table) Contested(stream eventstore.StreamID) bool {
	t.turns.mu.Lock()
	defer t.turns.mu.Unlock()
	return t.turns.contest(stream) != nil
}

func (t *turns) contest(stream eventstore.StreamID) *contest {
	if c := t.contests[stream]; c != nil && time.Now().Before(c.until) {
		return c
	}
	return nil
}

// JoinTurn adds a command to this process's turn on a contested stream, and waits for the next turn if none is open.
// Call leave when the command's append has ended. It is nil if the command goes on without a turn.
func (t *Table) JoinTurn(ctx context.Context, stream eventstore.StreamID) (leave func()) {
	own, previous, joined := t.turns.join(stream)
	if own == nil {
		return nil
	}
	leave = func() { t.turns.leave(own) }
	if joined {
		return leave
	}
	if previous != nil {
		select {
		case <-previous.ended:
		case <-ctx.Done():
		case <-time.After(contestLength): // a slow decision is still in that turn
		}
	}
	unlock := t.LockTurn(ctx, stream)
	t.turns.mu.Lock()
	defer t.turns.mu.Unlock()
	own.unlock = unlock
	own.begun = true
	if unlock == nil && ctx.Err() == nil { // the next commands must not wait in vain too
		delete(t.turns.contests, stream)
	}
	return leave
}

// join returns the open turn, or else a new one that the caller must lock. own is nil if the stream is not contested,
// or if another command is waiting for the lock.
func (t *turns) join(stream eventstore.StreamID) (own, previous *turn, joined bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	c := t.contest(stream)
	if c == nil {
		return nil, nil, false
	}
	previous = c.turn
	switch {
	case previous == nil || previous.commands == 0:
	case !previous.begun:
		return nil, nil, false
	case !previous.closed:
		previous.commands++
		return previous, nil, true
	}
	c.turn = &turn{commands: 1, ended: make(chan struct{})}
	return c.turn, previous, false
}

// close keeps further commands out of the turns in which tips were added.
func (t *turns) close(tips []*Tip) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, tip := range tips {
		if c := t.contests[tip.Stream]; c != nil && c.turn != nil && c.turn.begun {
			c.turn.closed = true
		}
	}
}

func (t *turns) leave(own *turn) {
	t.mu.Lock()
	own.commands--
	last := own.commands == 0
	t.mu.Unlock()
	if !last {
		return
	}
	if own.unlock != nil {
		own.unlock()
	}
	close(own.ended)
}
