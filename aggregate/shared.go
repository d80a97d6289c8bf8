package aggregate

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/joined"
	"github.com/daybook-go/daybook/internal/command/ability"
	"github.com/daybook-go/daybook/internal/command/chain"
)

// Commands that wait for the same stream decide in turn, each on the state that the previous one leaves, and the store
// commits their appends together. This file has the course of such an attempt. shared_memory.go provides the states, and
// shared_append.go sends the append. docs/adr/hot-streams.md has the reasons.

const (
	// maxDecisions limits the decisions of one shared attempt. The command then continues on its own, so that the
	// failures of other commands cannot starve it.
	maxDecisions = 6
	// maxRejections is the number of rejected appends after which a command continues on its own.
	maxRejections = 2
	// maxEarlierWait limits how long a refusal waits for an append that hangs. It then rests on the stored events.
	maxEarlierWait = 5 * time.Second
)

// errDecideAgain ends a shared attempt that has stored nothing, and does not count as a retry.
var errDecideAgain = errors.New("decide again")

// sharing is the part of a command that concerns the other commands on its streams.
type sharing struct {
	chains     *chain.Table // nil if the command cannot share an append
	memory     *memory      // for the next decision, or nil
	linked     *linkedAppend
	turn       func() // leaves the command's turn, or is nil; see [chain.Table.JoinTurn]
	rejections int    // appends that a group has rejected because a stream had changed
	stopped    bool   // the command continues on its own for another reason
	kept       bool   // the latest decision is appended on its own, if reads confirm its states
	crowded    bool   // the command has met another one on its streams
	contested  bool   // another process keeps writing one of its streams
}

func chainsOf(ctx context.Context, store *ability.Set) *chain.Table {
	if joined.Active(ctx) {
		return nil
	}
	return store.ChainTable()
}

// shares reports whether the next attempt may build on other commands. A caller who has turned off retries expects the
// decision to run once.
func (c *command) shares() bool {
	return c.chains != nil && !c.stopped && c.rejections < maxRejections && c.config.retry.Retries >= 0 &&
		!c.config.exclusive && (c.work == nil || len(c.work.conditions) == 0)
}

// decideShared decides and appends like a plain attempt, but may take states from memory. Only the append can verify
// such a state. A decision that leads to no append therefore reads its streams, and is made again unless they confirm it.
func (c *command) decideShared(ctx context.Context) (outcome eventstore.Outcome, refusal, err error) {
	from := memory{chains: c.chains}
	for range maxDecisions {
		if !from.confirming {
			if _, err := c.awaitTurn(ctx); err != nil {
				return outcome, nil, err
			}
		}
		from.queued = c.heldQueues
		began := time.Now()
		refusal = c.decideFrom(ctx, from)
		slow := time.Since(began) >= holdTimeout
		w := c.work
		final := refusal != nil || !w.hasEvents()
		queued := from.queued
		from = memory{chains: c.chains, earlier: w.members, confirming: final}
		if final {
			c.leaveStreams()
		}
		if w.recalled() && (final || !c.crowded && !w.fitsGroup()) {
			if err := c.awaitEarlier(ctx); err != nil {
				return outcome, nil, err
			}
			if refusal == errDecideAgain || !w.verify(ctx, c.chains) {
				from.confirming = true
				continue
			}
		}
		switch {
		case refusal != nil:
			return outcome, refusal, nil
		case final || !w.chainable() && !w.recalled():
			outcome, err = c.append(ctx)
			return outcome, nil, err
		case !w.chainable():
			return outcome, nil, c.stopSharing()
		}

		c.recordStreams() // Transact learns its streams only now
		waited, err := c.awaitTurn(ctx)
		if err != nil {
			return outcome, nil, err
		}
		if c.isAlone(waited) {
			outcome, err = c.append(ctx)
			return outcome, nil, err
		}
		if w.markOutdated(waited) || !c.link() {
			if slow { // it would lose its place in the queues again, so it continues on its own
				break
			}
			if slices.Equal(queued, c.heldQueues) { // deciding in turn has not helped
				c.awaitPending(ctx)
			}
			continue
		}
		outcome, err = c.appendLinked(ctx)
		if err == errDecideAgain {
			c.unlink(nil)
			c.leaveStreams()
			from.confirming = true
			if err := c.awaitEarlier(ctx); err != nil {
				return outcome, nil, err
			}
			continue
		}
		rejection, rejected := errors.AsType[*chain.Rejection](err)
		if !rejected {
			return outcome, nil, err
		}
		if !rejection.Overtaken {
			return outcome, nil, c.handleRejection(rejection.Changed)
		}
		c.unlink(nil)
		c.leaveStreams()
	}
	return outcome, nil, c.stopSharing()
}

// awaitEarlier prepares a decision on states that are read. The reads must find the events of the commands that came first.
func (c *command) awaitEarlier(ctx context.Context) error {
	c.recordStreams()
	waiting, cancel := context.WithTimeout(ctx, maxEarlierWait)
	defer cancel()
	c.chains.Drain(waiting, c.streams)
	if ctx.Err() != nil {
		return &queueError{c.operation, ctx.Err()}
	}
	return nil
}

// decideFrom is decide with states from memory. A panic on such a state is no result: that state may never exist.
func (c *command) decideFrom(ctx context.Context, from memory) (refusal error) {
	c.memory = &from
	defer func() {
		c.memory = nil
		c.work.memory = nil
		if c.work.recalled() && recover() != nil {
			refusal = errDecideAgain
		}
	}()
	return c.decide(ctx)
}

func (c *command) stopSharing() error {
	c.stopped = true
	return errDecideAgain
}

// isAlone reports whether the command has nobody to share with, and gains nothing from a group commit.
// waited has the queues in which it has just waited.
func (c *command) isAlone(waited []queueKey) bool {
	c.crowded = c.crowded || len(waited) > 0 || slices.ContainsFunc(c.heldQueues, streamQueues.hasWaiters) ||
		slices.ContainsFunc(c.streams, func(stream eventstore.StreamID) bool { return c.chains.Last(stream) != nil })
	return !c.crowded && !c.chains.Busy() && !c.work.recalled() && !c.work.savesNextRead()
}

// handleRejection prepares the next attempt after the store has rejected the command's own append. If no stream has
// changed, the cause may be a known key or a unique value, which only an append on its own can report.
func (c *command) handleRejection(changed []eventstore.StreamID) error {
	if len(changed) == 0 {
		c.kept = !c.crowded
		return c.stopSharing()
	}
	for _, stream := range changed {
		c.work.members[stream].distrust()
		c.noteOtherWriter(stream)
	}
	c.rejections++
	return errDecideAgain
}

// noteOtherWriter makes this process take turns with others on a stream, if several of its own commands use it. The same
// then goes for the command's other streams. A conflict for each would first give them separate turns.
func (c *command) noteOtherWriter(stream eventstore.StreamID) {
	var shared []eventstore.StreamID
	for _, tip := range c.linked.tips {
		if tip.Followed() || c.work.members[tip.Stream].base.after != nil {
			shared = append(shared, tip.Stream)
		}
	}
	if !slices.Contains(shared, stream) {
		return
	}
	for _, other := range shared {
		c.chains.Contest(other)
	}
	c.contested = true
}

// awaitTurn enters the command's queues, and then joins the turn on those streams that other processes write too. It
// returns the queues in which it had to wait.
func (c *command) awaitTurn(ctx context.Context) (waited []queueKey, err error) {
	if !slices.Equal(c.queues, c.heldQueues) {
		c.leaveTurn()
		waited, err = c.enterQueues(ctx)
	}
	if err != nil || c.chains == nil || c.turn != nil || len(c.heldQueues) == 0 {
		return waited, err
	}
	c.crowded = c.crowded || len(waited) > 0
	c.turn = c.chains.JoinTurn(ctx, c.streams...)
	c.contested = c.contested || c.turn != nil
	return waited, nil
}

func (c *command) leaveTurn() {
	if c.turn != nil {
		c.turn()
	}
	c.turn = nil
}

func (c *command) leaveStreams() {
	c.leaveTurn()
	c.leaveQueues()
}

// awaitPending waits for the uncommitted appends to the command's streams, so that a read then finds their events. Like
// the queues, it only avoids conflicts, and gives up after the same time.
func (c *command) awaitPending(ctx context.Context) {
	if c.chains == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, holdTimeout)
	defer cancel()
	c.chains.Drain(ctx, c.streams)
}
