package delivery_test

// This file has scripted openings for situations that random schedules rarely produce.

// appends runs the given number of append steps, and then commits all open transactions.
func (r *modelRun) appends(steps int) {
	for range steps {
		r.append()
	}
	r.commitOpen()
}

// work runs the given number of relay steps.
func (r *modelRelay) work(steps int) {
	for range steps {
		r.step()
	}
}

// thaw lets a frozen relay finish its current page and then crash.
func (r *modelRelay) thaw() {
	r.frozen = false
	for r.owner && r.reading {
		r.step()
	}
	r.crash()
}

// subscribe starts the consumers that begin at step 0, without running them.
func (r *modelRun) subscribe() {
	for _, c := range r.consumers {
		if c.begins == 0 {
			c.start()
		}
	}
}

// frozenOverTakeover freezes a relay in the middle of a page. Its successor gets far ahead while the broker loses every
// message. The first relay then resumes, and the successor crashes after one more commit.
func (r *modelRun) frozenOverTakeover() {
	frozen, next := r.relays[0], r.relays[1]
	r.subscribe()
	r.appends(50)
	frozen.takeOver()
	frozen.read()
	frozen.frozen = true
	r.appends(100)
	next.takeOver()
	r.broker.dead = true
	next.work(100)
	r.broker.dead = false
	frozen.thaw()
	r.appends(10)
	next.work(10)
	next.crash()
}

// frozenOverRestore freezes a relay that took over after a backup and read a page. After the restore, the next relay
// gets the same fencing token and the same checkpoint.
func (r *modelRun) frozenOverRestore() {
	frozen, next := r.relays[0], r.relays[1]
	r.appends(150)
	frozen.takeOver()
	frozen.work(100)
	r.backup = r.store.clone()
	r.appends(150)
	frozen.takeOver()
	frozen.read()
	frozen.frozen = true
	r.restore()
	r.appends(150)
	next.takeOver()
	frozen.thaw()
	next.crash()
}

// frozenOverCleaning freezes a relay between pages. Before it resumes, another relay publishes its next page, cleanup
// removes those rows, and new groups subscribe.
func (r *modelRun) frozenOverCleaning() {
	frozen, next := r.relays[0], r.relays[1]
	frozen.takeOver()
	frozen.frozen = true
	r.appends(100)
	next.takeOver()
	next.work(100)
	r.store.raiseCleaned()
	r.store.dropRows()
	r.subscribe()
	r.appends(20)
	frozen.frozen = false
	frozen.work(10)
	frozen.crash()
}
