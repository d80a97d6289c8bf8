package delivery_test

// This file ends a run: appends and failures stop, and the system runs until it makes no more progress.

// finish runs all processes until nothing changes. The broker's outage and rejections end, but it still loses and
// reorders messages.
func (r *modelRun) finish() {
	r.broker.dead = false
	clear(r.rejected)
	r.commitOpen()
	r.note("no more appends; the safe head is %d", r.store.highest)
	for _, relay := range r.relays {
		relay.frozen = false
	}
	// An idle consumer polls the store after about a dozen iterations.
	for still, last := 0, (modelProgress{}); still < 50; still++ {
		for _, relay := range r.relays {
			relay.step()
		}
		r.relays[0].lead()
		for _, i := range r.inboxes {
			for range 20 { // early messages are requeued, so several steps are needed
				i.step()
			}
		}
		for _, c := range r.consumers {
			if !c.up {
				c.start()
			}
			for range 3 {
				c.step()
			}
		}
		if !r.world.perfect && r.chance(5) {
			r.clean()
		}
		if now := r.progress(); now != last {
			still, last = 0, now
		}
	}
}

// commitOpen commits all open transactions.
func (r *modelRun) commitOpen() {
	for len(r.store.open) > 0 {
		a := r.store.open[0]
		for r.store.draw(a, r.contents+1, r.random(modelKinds)) {
			r.contents++
		}
		r.store.commit(a, r.rules)
	}
}

// modelProgress summarizes the state of a run. It stops changing when the run has finished or is stuck.
type modelProgress struct {
	checkpoint int64
	waiting    int
	applied    [4][modelPartitions]int64
	blocked    int64
}

func (r *modelRun) progress() modelProgress {
	p := modelProgress{checkpoint: r.store.relay.checkpoint}
	for i, c := range r.consumers {
		for _, queue := range r.broker.queues[c.group] {
			p.waiting += len(queue)
		}
		p.waiting += len(c.buffer) + len(c.pending)
		p.applied[i] = c.stored().applied
	}
	for _, relay := range r.relays {
		p.waiting += len(relay.page)
	}
	for _, a := range r.store.relay.blocked {
		p.blocked += 1 + a.at
	}
	for _, i := range r.inboxes {
		p.waiting += len(i.rows) + 1000*len(i.effects)
		for _, queue := range i.queues {
			p.waiting += len(queue)
		}
	}
	return p
}
