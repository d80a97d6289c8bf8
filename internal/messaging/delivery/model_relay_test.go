package delivery_test

import "slices"

// This file models one of several relays. A relay holds a lease that it may lose without noticing. It publishes a page
// in batches or message by message, and then commits its checkpoint and chain tails together.

// modelEnvelope is a published message. Its epoch, position and previous come from the log, so they are the same when
// it is republished.
type modelEnvelope struct {
	modelMessage
	epoch    int
	previous int64
	head     bool // a head: the chain has no message in (previous, position]
	skip     bool // a skip marker for a blocked message
	redriven bool // published out of order; on a marker, the message was discarded
}

type modelRelay struct {
	run    *modelRun
	name   string
	frozen bool // paused, and unaware of it when it resumes
	owner  bool // the relay believes that it holds the lease
	epoch  int
	fence  int

	checkpoint int64
	tails      modelChains // position of the last message of each chain
	known      modelChains // position of the last message or head of each chain
	changed    [modelTopics][modelPartitions]bool

	reading bool // a page is being published
	page    []modelEnvelope
	through int64

	blocked   []modelBlockedKey // includes uncommitted changes
	rev       int
	redriving *modelRedrive // the redrive in progress, or nil
}

// takeOver acquires the lease: it increments the fencing token and then loads the committed state.
func (r *modelRelay) takeOver() {
	store := r.run.store
	store.relay.fence++
	tails := store.relay.tails
	if r.run.rules.tailsInMemory {
		tails = r.tails
	}
	*r = modelRelay{
		run: r.run, name: r.name, owner: true, epoch: store.epoch, fence: store.relay.fence,
		checkpoint: store.relay.checkpoint, tails: tails, known: tails, blocked: slices.Clone(store.relay.blocked), rev: store.relay.rev,
	}
	if r.run.rules.blockedForgotten {
		r.blocked = nil
	}
	r.run.note("%s takes over at %d with fence %d", r.name, r.checkpoint, r.fence)
}

// lead takes over unless a running relay holds the current fencing token.
func (r *modelRelay) lead() {
	row := r.run.store.relay
	for _, other := range r.run.relays {
		if other.owner && !other.frozen && other.fence == row.fence && other.epoch == r.run.store.epoch {
			return
		}
	}
	if !r.frozen {
		r.takeOver()
	}
}

func (r *modelRelay) crash() {
	r.run.note("%s crashes with %d unpublished", r.name, len(r.page))
	*r = modelRelay{run: r.run, name: r.name}
}

// step performs a random number of actions, so that a relay can be interrupted anywhere.
func (r *modelRelay) step() {
	for range 1 + r.run.random(8) {
		switch {
		case r.frozen || !r.owner:
			return
		case r.redriving != nil:
			r.redrive()
		case !r.reading && len(r.blocked) > 0 && r.run.chance(30):
			r.resume()
		case !r.reading:
			r.read()
		case len(r.page) > 1 && r.run.world.batches && r.run.chance(60):
			r.sendBatch()
		case len(r.page) > 0:
			r.send(r.page[0])
			r.page = r.page[1:]
		default:
			r.reading = false
			if !r.run.rules.checkpointFirst {
				r.commit()
			}
		}
	}
}

// read loads the next page and links each message to its predecessor.
func (r *modelRelay) read() {
	run := r.run
	page := run.store.page(modelQuery{
		topic: modelAny, partition: modelAny, after: r.checkpoint, rows: 1 + run.random(4), limit: 1 + run.random(6),
	})
	if page.cleaned > r.checkpoint && !run.rules.relayTrustsRows {
		// Cleanup never passes the owner's checkpoint, so another relay has taken over, and rows of the chain are
		// missing.
		run.note("%s steps down: at %d, and %d is cleaned", r.name, r.checkpoint, page.cleaned)
		*r = modelRelay{run: run, name: r.name, tails: r.tails}
		return
	}
	if page.through <= r.checkpoint {
		return
	}
	r.reading, r.through, r.changed = true, page.through, [modelTopics][modelPartitions]bool{}
	for _, m := range page.messages {
		previous := r.tails[m.topic][m.partition]
		switch {
		case run.rules.previousFromPage:
			previous = r.checkpoint
		case run.rules.previousFromCheckpoint:
			previous = max(previous, r.checkpoint)
		}
		r.page = append(r.page, modelEnvelope{modelMessage: m, epoch: r.epoch, previous: previous})
		r.tails[m.topic][m.partition], r.known[m.topic][m.partition] = m.position, m.position
		r.changed[m.topic][m.partition] = true
	}
	run.note("%s reads (%d, %d]: %d messages", r.name, r.checkpoint, r.through, len(page.messages))
	if !run.rules.noHeads && run.chance(30) {
		r.heads()
	}
	if run.rules.checkpointFirst {
		r.commit()
	}
}

// heads queues a head at the end of the page for every chain that is behind it.
func (r *modelRelay) heads() {
	position := r.through
	if r.run.rules.headsBeyondSent {
		position = r.run.store.safe(r.run.rules)
	}
	for topic := range r.known {
		for partition, known := range r.known[topic] {
			if known >= position {
				continue
			}
			r.page = append(r.page, modelEnvelope{
				modelMessage: modelMessage{position: position, topic: topic, partition: partition, stream: partition},
				epoch:        r.epoch, previous: r.tails[topic][partition], head: true,
			})
			r.known[topic][partition] = position
			if r.run.rules.headIsPrevious {
				r.tails[topic][partition], r.changed[topic][partition] = position, true
			}
		}
	}
}

// commit stores the checkpoint and the changed tails in one transaction, which fails unless the relay is the owner.
func (r *modelRelay) commit() {
	store, rules := r.run.store, r.run.rules
	row := &store.relay
	fenced := row.fence != r.fence || row.checkpoint != r.checkpoint || row.checkpoint > r.through || row.rev != r.rev
	if store.epoch != r.epoch && !rules.fenceWithoutEpoch {
		fenced = true
	}
	if fenced && !rules.noFence {
		r.run.note("%s is fenced: token %d, checkpoint %d", r.name, r.fence, r.checkpoint)
		*r = modelRelay{run: r.run, name: r.name, tails: r.tails}
		return
	}
	row.checkpoint = r.through
	for topic := range r.changed {
		for partition, changed := range r.changed[topic] {
			if changed {
				row.tails[topic][partition] = r.tails[topic][partition]
			}
		}
	}
	r.checkpoint, row.blocked = r.through, slices.Clone(r.blocked)
}
