package delivery_test

import "slices"

// This file models how a relay blocks the partition key of a rejected message.

// modelBlockedKey is a blocked partition key.
type modelBlockedKey struct {
	topic, stream int
	deadLetter    bool // at is the position of the rejected message; otherwise everything up to at is published
	discarded     bool // an operator discarded the dead letter
	at            int64
	previous      int64 // an earlier message of the chain than the next one to redrive
}

// cleanableUpTo returns the position up to which cleanup may remove rows.
func (a modelBlockedKey) cleanableUpTo() int64 {
	if a.deadLetter {
		return a.at - 1
	}
	return a.at
}

// modelRedrive is a redrive in progress.
type modelRedrive struct {
	of     int // index into the relay's blocked keys
	sent   bool
	marker modelEnvelope
}

func (r *modelRelay) find(e modelEnvelope) int {
	return slices.IndexFunc(r.blocked, func(a modelBlockedKey) bool { return a.topic == e.topic && a.stream == e.stream })
}

// send publishes e, or its skip marker if its key is blocked or the broker rejects it.
func (r *modelRelay) send(e modelEnvelope) {
	rules := r.run.rules
	if e.head {
		r.run.broker.publish(e)
		return
	}
	if at := r.find(e); at >= 0 && (e.position >= r.blocked[at].at || rules.blockedByKeyOnly) && !rules.nothingQueues {
		r.mark(e)
		return
	}
	if r.run.broker.publish(e) {
		return
	}
	if at := r.find(e); at < 0 { // the key is not blocked yet
		r.blocked = append(r.blocked, modelBlockedKey{topic: e.topic, stream: e.stream, deadLetter: true, at: e.position, previous: e.previous})
	} else if rules.nothingQueues {
		r.page = slices.Insert(r.page, 1, e) // retry in place, indefinitely
		return
	}
	r.run.note("%s blocks stream %d of topic %d from position %d", r.name, e.stream, e.topic, e.position)
	r.mark(e)
}

func (r *modelRelay) mark(e modelEnvelope) {
	e.skip = true
	if r.run.rules.chainRelinked && r.redriving == nil {
		for i := range r.page {
			if h := &r.page[i]; h.topic == e.topic && h.partition == e.partition && h.previous == e.position {
				h.previous = e.previous
			}
		}
		if tail := &r.tails[e.topic][e.partition]; *tail == e.position {
			*tail = e.previous
		}
		return
	}
	if !r.run.rules.noMarkers {
		r.run.broker.publish(e)
	}
}

// resume picks a blocked key and starts to redrive its dead letter or its next queued message.
func (r *modelRelay) resume() {
	run := r.run
	at := run.random(len(r.blocked))
	a := &r.blocked[at]
	query := modelQuery{topic: a.topic, partition: a.stream % modelPartitions, after: a.at, upTo: r.checkpoint, rows: 1 + run.random(3), limit: 1 + run.random(3)}
	if a.deadLetter {
		query.after, query.upTo, query.rows, query.limit = a.at-1, a.at, 1, 1
	}
	if query.after >= query.upTo {
		r.release(at)
		return
	}
	page := run.store.page(query)
	if page.cleaned > query.after {
		if run.store.relay.fence == r.fence && run.store.epoch == r.epoch {
			run.faults.cleanedEarly++
			run.note("FAULT %s has blocked %v, but the outbox is cleaned up to %d", r.name, *a, page.cleaned)
			r.release(at)
			return
		}
		*r = modelRelay{run: run, name: r.name, tails: r.tails}
		return
	}
	for _, m := range page.messages {
		if m.stream == a.stream {
			r.redriving = &modelRedrive{of: at, marker: modelEnvelope{modelMessage: m, epoch: r.epoch, previous: a.previous, skip: true}}
			return
		}
		a.previous = m.position
	}
	if a.at = page.through; a.at >= r.checkpoint {
		r.release(at)
	}
}

func (r *modelRelay) release(at int) {
	r.run.note("%s releases %v", r.name, r.blocked[at])
	r.blocked = slices.Delete(r.blocked, at, at+1)
	r.commitBlocked()
}

// commitBlocked commits the blocked keys without moving the checkpoint.
func (r *modelRelay) commitBlocked() {
	r.redriving = nil
	r.through, r.changed = r.checkpoint, [modelTopics][modelPartitions]bool{}
	r.commit()
}

// redrive publishes the marker, then the message, then commits.
func (r *modelRelay) redrive() {
	a, e := &r.blocked[r.redriving.of], r.redriving.marker
	if !r.redriving.sent {
		r.redriving.sent = true
		r.mark(e)
		return
	}
	if e.redriven = true; !a.discarded {
		e.skip = false
	}
	r.run.redriven++
	switch {
	case e.skip && r.run.rules.discardUnannounced:
	case r.run.broker.publish(e):
	default: // rejected: the message is the key's dead letter
		a.deadLetter, a.at, a.previous = true, e.position, e.previous
		r.commitBlocked()
		return
	}
	*a = modelBlockedKey{topic: a.topic, stream: a.stream, at: e.position, previous: e.position}
	if r.run.rules.releasedAtOnce {
		r.release(r.redriving.of)
		return
	}
	r.commitBlocked()
}

// operate simulates an operator, who fixes the cause of a rejection or discards a dead letter.
func (r *modelRun) operate() {
	switch n := r.random(1000); {
	case n < 6:
		first := int64(0)
		for content := range r.rejected {
			if first == 0 || content < first {
				first = content
			}
		}
		delete(r.rejected, first)
	case n < 10 && len(r.store.relay.blocked) > 0:
		at := r.random(len(r.store.relay.blocked))
		a := r.store.relay.blocked[at]
		if !a.deadLetter {
			return
		}
		for _, m := range r.store.written {
			if m.topic == a.topic && m.stream == a.stream && m.position == a.at {
				r.discarded[m.content] = true
				r.note("%v is discarded", m)
			}
		}
		r.store.relay.rev++
		r.store.relay.blocked = slices.Clone(r.store.relay.blocked)
		r.store.relay.blocked[at].discarded = true
	}
}
