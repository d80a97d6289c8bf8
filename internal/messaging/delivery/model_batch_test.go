package delivery_test

import "slices"

// This file models how a relay publishes several messages of one topic and partition in one call.

// sendBatch publishes the first message of the page together with later ones of its chain, and removes the confirmed
// ones from the page. The broker stores a prefix of the batch, and may confirm less than it has stored. A failure blocks
// no key: only a message that is sent alone can do that.
func (r *modelRelay) sendBatch() {
	run := r.run
	var batch []int // indexes into the page
	for i, e := range r.page {
		if e.topic == r.page[0].topic && e.partition == r.page[0].partition {
			batch = append(batch, i)
		}
	}
	room := len(batch)
	if run.chance(30) { // the batch is too large, or the connection breaks
		room = run.random(room)
	}
	stored := 0
	for _, i := range batch[:room] {
		e := r.page[i]
		if at := r.find(e); !e.head && at >= 0 && e.position >= r.blocked[at].at {
			e.skip = true
		}
		if !run.broker.publish(e) {
			break
		}
		stored++
	}
	confirmed := stored
	if run.chance(20) {
		confirmed = run.random(stored + 1)
	}
	run.note("%s sends a batch of %d: %d stored, %d confirmed", r.name, len(batch), stored, confirmed)
	if run.rules.partialBatchIsSent && confirmed > 0 {
		confirmed = len(batch)
	}
	for _, i := range slices.Backward(batch[:confirmed]) {
		r.page = slices.Delete(r.page, i, i+1)
	}
}
