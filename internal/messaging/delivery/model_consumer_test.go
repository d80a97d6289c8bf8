package delivery_test

import (
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/messaging/delivery"
)

// This file models a consumer: a process with a bounded buffer and a group's committed state. A crash loses the
// messages that it has acknowledged but not committed, and it then reads them from the outbox.

const (
	modelBuffer  = 8
	modelSilence = 25 // empty receives after which the consumer polls the store
)

type modelConsumer struct {
	run     *modelRun
	group   string
	topic   int
	atHead  bool // starts at the safe head instead of 0
	begins  int  // step of its first start
	up      bool
	epoch   int
	quiet   int // consecutive empty receives
	buffer  []modelEnvelope
	applied [modelPartitions]int64
	loaded  [modelPartitions]int64 // the committed checkpoints, as far as the process knows
	begun   [modelPartitions]bool

	pending []modelMessage // effects of the open transaction
	gaps    []modelGap
	half    bool // effects are committed but checkpoints are not; the protocol forbids this
}

func (c *modelConsumer) stored() *modelGroup {
	for _, g := range c.run.store.groups {
		if g.name == c.group {
			return g
		}
	}
	panic("no group " + c.group)
}

// start loads the committed state. A new group starts at 0 or at the safe head.
func (c *modelConsumer) start() {
	store, g := c.run.store, c.stored()
	c.run.broker.subscribe(c.group)
	if !g.registered {
		store.register(g)
		if c.atHead {
			g.start = store.safe(store.rules)
			g.applied = [modelPartitions]int64{g.start, g.start, g.start}
		}
	}
	*c = modelConsumer{
		run: c.run, group: c.group, topic: c.topic, atHead: c.atHead, begins: c.begins,
		up: true, epoch: store.epoch, applied: g.applied, loaded: g.applied,
	}
	for partition, applied := range g.applied {
		c.begun[partition] = applied > g.start
	}
	c.run.note("%s starts at %v", c.group, c.applied)
}

func (c *modelConsumer) crash() {
	c.run.note("%s crashes with %d received and %d not committed", c.group, len(c.buffer), len(c.pending))
	c.up, c.buffer, c.pending, c.gaps, c.half = false, nil, nil, nil, false
}

// step performs one of the activities that run concurrently in a real process.
func (c *modelConsumer) step() {
	if !c.up {
		return
	}
	switch c.run.random(5) {
	case 0, 1:
		for range 1 + c.run.random(3) {
			c.receive()
		}
	case 2, 3:
		for range min(len(c.buffer), 1+c.run.random(3)) {
			e := c.buffer[0]
			c.buffer = c.buffer[1:]
			c.process(e)
		}
	default:
		c.commit()
	}
	if c.quiet > modelSilence && !c.run.rules.silenceTrusted {
		c.quiet = 0
		for partition := range modelPartitions {
			if c.begun[partition] || !c.run.rules.startAnywhere || !c.atHead {
				c.fill(partition, c.run.store.safe(c.run.store.rules))
			}
		}
	}
}

// receive buffers a message and acknowledges it. A full buffer may evict its oldest message.
func (c *modelConsumer) receive() {
	if len(c.buffer) >= modelBuffer {
		if c.run.world.perfect || c.run.chance(50) {
			return
		}
		c.buffer = c.buffer[1:]
	}
	if e, ok := c.run.broker.receive(c.group); ok {
		c.buffer, c.quiet = append(c.buffer, e), 0
	} else if len(c.buffer) == 0 {
		c.quiet++
	}
}

// process checks a message against the chain, fills any gap, and applies the message.
func (c *modelConsumer) process(e modelEnvelope) {
	if e.epoch != c.epoch && !c.run.rules.noEpoch {
		c.run.note("%s drops %v of epoch %d", c.group, e, e.epoch)
		return
	}
	applied := &c.applied[e.partition]
	if c.run.rules.startAnywhere && c.atHead && !c.begun[e.partition] {
		*applied, c.begun[e.partition] = max(*applied, e.previous), true
	}
	verdict := c.check(e)
	if verdict == delivery.ChainGap && !c.run.rules.droppedAfterGap {
		c.run.fills++
		c.fill(e.partition, c.prerequisite(e))
		verdict = c.check(e)
	}
	c.run.note("%s at %d: %v after %d: %v", c.group, *applied, e.modelMessage, e.previous, verdict)
	if verdict != delivery.ChainApply {
		return
	}
	if !e.head && !e.skip {
		c.pending = append(c.pending, e.modelMessage)
	}
	*applied = e.position
}

func (c *modelConsumer) check(e modelEnvelope) delivery.Verdict {
	applied, rules := c.applied[e.partition], c.run.rules
	v := delivery.CheckChain(eventstore.PositionAt(applied), eventstore.PositionAt(c.prerequisite(e)), eventstore.PositionAt(e.position))
	switch {
	case v == delivery.ChainGap && rules.gapsIgnored, v == delivery.ChainDrop && rules.nothingDropped:
		return delivery.ChainApply
	case v == delivery.ChainApply && e.previous != applied && rules.onlyExact:
		return delivery.ChainDrop
	}
	return v
}

// prerequisite returns the position that must be applied before e. A skip marker is a gap that includes its own position.
func (c *modelConsumer) prerequisite(e modelEnvelope) int64 {
	if e.skip && !c.run.rules.markersIgnored {
		return e.position
	}
	return e.previous
}

// fill applies the outbox rows in (applied, upTo], page by page.
func (c *modelConsumer) fill(partition int, upTo int64) {
	store, rules := c.run.store, c.run.rules
	applied := &c.applied[partition]
	if rules.filledFromLog {
		c.take(store.between(*applied, upTo, c.topic, partition, store.routes[c.topic]))
		*applied = max(*applied, upTo)
	}
	for *applied < upTo {
		page := store.page(modelQuery{
			topic: c.topic, partition: partition, after: *applied, upTo: upTo, rows: 1 + c.run.random(4), limit: 1 + c.run.random(4),
		})
		switch {
		case page.cleaned > *applied && !rules.cleanedUnread:
			c.skipCleaned(partition, page.cleaned)
		case page.through <= *applied:
			return
		default:
			c.take(page.messages)
			*applied = page.through
		}
	}
}

func (c *modelConsumer) take(messages []modelMessage) { c.pending = append(c.pending, messages...) }

// skipCleaned moves the consumer past outbox rows that cleanup has removed. If the topic carries every event, the
// consumer reads them from the log. Otherwise the range is recorded as a known gap. The run counts a fault if cleanup
// should have waited for the consumer's group.
func (c *modelConsumer) skipCleaned(partition int, cleaned int64) {
	store, g := c.run.store, c.stored()
	if !g.lost && cleaned > g.excused && c.epoch == store.epoch {
		c.run.faults.cleanedEarly++
		c.run.note("cleanup did not wait for %s and reached %d", c.group, cleaned)
	}
	if g.lost {
		store.register(g)
	}
	applied := &c.applied[partition]
	c.run.note("%s has lost (%d, %d] of partition %d", c.group, *applied, cleaned, partition)
	if c.topic == modelEverything {
		c.take(store.between(*applied, cleaned, c.topic, partition, store.routes[c.topic]))
	} else {
		c.gaps = append(c.gaps, modelGap{partition, *applied, cleaned})
	}
	*applied = cleaned
}

// commit stores effects and checkpoints together. It fails if the checkpoints or the epoch changed since the process
// loaded them.
func (c *modelConsumer) commit() {
	g, rules := c.stored(), c.run.rules
	if g.applied != c.loaded || c.epoch != c.run.store.epoch && !rules.commitWithoutEpoch {
		c.run.note("%s is fenced at %v of epoch %d", c.group, c.loaded, c.epoch)
		c.crash()
		c.start()
		return
	}
	if !c.half {
		g.effects, g.gaps = append(g.effects, c.pending...), append(g.gaps, c.gaps...)
		c.pending, c.gaps = nil, nil
		if rules.checkpointsApart {
			c.half = true
			return
		}
	}
	g.applied, c.loaded, c.half = c.applied, c.applied, false
}
