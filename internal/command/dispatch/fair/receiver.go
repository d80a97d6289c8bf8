package fair

import (
	"strconv"
	"time"

	"github.com/daybook-go/daybook/internal/command/dispatch/queue"
)

const (
	// A receiver is silent if its attempts have had neither an answer nor a prompt failure for silentAfter.
	silentAfter = time.Second
	// probeGap spaces the probes of all failing receivers together, unless each would then wait more than maxProbeEvery.
	probeGap      = 20 * time.Millisecond
	maxProbeEvery = time.Minute
	// A board remembers at most maxReceivers receivers besides the running ones, each for rememberReceiver after its last use.
	maxReceivers     = 10_000
	rememberReceiver = 10 * time.Minute
)

// Address says whom a command calls.
type Address struct {
	Key string
	// Declared is the receiver that the command's type names, and AsideFor that for which its row was set aside.
	Declared, AsideFor queue.Receiver
}

// Receiver is what one process knows about a receiver.
type Receiver struct {
	ID queue.Receiver

	breaker    Breaker
	ceilings   ceilings
	running    int
	answered   bool      // the latest attempt has ended with a success or a refusal
	failing    bool      // an attempt has failed since the last answer
	quietSince time.Time // see silentAfter; zero if no answer is outstanding
	usedAt     time.Time
	asideAt    time.Time // when it was last known to have commands set aside
	yieldUntil time.Time // it leaves the last place under a limit to others until then, by the clock of due times
}

func (r *Receiver) silent() bool {
	return !r.quietSince.IsZero() && time.Since(r.quietSince) >= silentAfter
}

// receivers is the part of a [Board] that keeps the receivers apart.
type receivers struct {
	known    map[queue.Receiver]*Receiver
	failing  int                    // counts the known receivers that are failing
	owed     map[queue.Receiver]int // the commands to recall at once
	prunedAt time.Time
}

// laneReceivers is the part of a [Lane] that keeps its receivers apart.
type laneReceivers struct {
	declared bool                   // its type names receivers
	active   map[*Receiver]struct{} // the receivers that have running commands
	latest   queue.Receiver         // of the latest start
	otherAt  time.Time              // when latest last changed from one receiver to another
	sift     int                    // how many more commands the next claim should take, to reach those of other receivers
}

// stalled counts the running commands of silent receivers.
func (l *laneReceivers) stalled() (n int) {
	for r := range l.active {
		if r.silent() {
			n += r.running
		}
	}
	return n
}

// receiverOf returns the receiver of a command in a line, or nil.
func (b *Board[T]) receiverOf(l *Line[T], to Address) *Receiver {
	lane := l.Lane
	id := to.Declared
	switch {
	case l.Kind == queue.Check:
		return nil
	case id != 0:
		lane.declared = true
	case to.AsideFor != 0:
		id = to.AsideFor
	default:
		id = lane.Lane.Receiver(lane.stems.deadOf(to.Key))
	}
	if id == 0 {
		return nil
	}
	r := b.known[id]
	if r == nil {
		b.pruneReceivers()
		r = &Receiver{ID: id}
		b.known[id] = r
	}
	r.usedAt = time.Now()
	if to.AsideFor == id {
		r.asideAt = r.usedAt
	} else if to.AsideFor != 0 { // a deployment has changed the receivers, so no turn would recall the others
		b.owed[to.AsideFor] += recallsPerTurn
	}
	return r
}

// pruneReceivers makes room for another receiver. It forgets the failing ones last.
func (b *Board[T]) pruneReceivers() {
	forget := func(which func(*Receiver) bool) {
		for id, r := range b.known {
			if r.running == 0 && which(r) {
				b.setFailing(r, false)
				delete(b.known, id)
			}
		}
	}
	if time.Since(b.prunedAt) > rememberReceiver {
		b.prunedAt = time.Now()
		forget(func(r *Receiver) bool { return time.Since(r.usedAt) > rememberReceiver })
	}
	if len(b.known) >= maxReceivers+b.busy+b.placed {
		forget(func(r *Receiver) bool { return !r.failing })
		forget(func(*Receiver) bool { return len(b.known) > maxReceivers*3/4 })
	}
}

func (b *Board[T]) setFailing(r *Receiver, failing bool) {
	if failing && !r.failing {
		b.failing++
	} else if r.failing && !failing {
		b.failing--
	}
	r.failing = failing
}

// ProbeInterval returns how often each receiver gets a turn while its commands are set aside.
func (b *Board[T]) ProbeInterval() time.Duration {
	return min(max(time.Duration(b.failing)*probeGap, ProbeEvery), maxProbeEvery)
}

func (b *Board[T]) startReceiver(lane *Lane[T], r *Receiver, now time.Time) {
	if lane.active == nil {
		lane.active = map[*Receiver]struct{}{}
	}
	lane.active[r] = struct{}{}
	if lane.latest != 0 && lane.latest != r.ID {
		lane.otherAt = time.Now()
	}
	lane.latest = r.ID
	if lane.Open() && r.failing { // the probe has found no other receiver
		lane.sift = maxSifted
	}
	r.running++
	if r.quietSince.IsZero() {
		r.quietSince = time.Now()
	}
	if r.breaker.Open() {
		r.breaker.ProbeAt = now.Add(b.ProbeInterval())
	}
}

func (b *Board[T]) finishReceiver(t Ticket[T]) {
	r := t.Receiver
	now := b.cfg.Now()
	took := time.Since(t.began)
	if r.running--; r.running == 0 {
		delete(t.Line.Lane.active, r)
	}
	r.answered = t.Answered
	switch {
	case !t.Answered && took >= silentAfter:
		r.yieldUntil = now.Add(took)
	case r.running > 0:
		r.quietSince = time.Now()
	default:
		r.quietSince = time.Time{}
	}
	if t.Answered {
		r.yieldUntil = time.Time{}
		r.breaker.Succeed(t.Line.Kind != queue.Retry, t.StartedAt, now)
		b.setFailing(r, false)
	}
	if time.Since(r.asideAt) < 2*maxProbeEvery && (t.Answered || r.breaker.AdmitsRetry(now)) {
		b.owed[r.ID] += recallsPerTurn
	}
}

// Failure is the consequence of a failed attempt for a receiver.
type Failure struct {
	// Opened and LaneOpened are set if the attempt has opened the breaker of the receiver, or of its lane.
	Opened, LaneOpened bool
	// AdmitsRetry is set if the command may be tried again on its worker.
	AdmitsRetry bool
}

// Fail is [Breaker.Fail] for a running command that has a receiver. The lane counts a receiver once, when it begins to
// fail. A provider behind all receivers thus opens the lane's breaker, and a few dead receivers do not.
func (b *Board[T]) Fail(lane *Lane[T], r *Receiver, key string, first bool) (f Failure) {
	now := b.cfg.Now()
	if first && !r.failing {
		f.LaneOpened = lane.Breaker.Fail(strconv.FormatInt(int64(r.ID), 10), true, now)
	}
	b.setFailing(r, true)
	f.Opened = r.breaker.Fail(key, first, now)
	f.AdmitsRetry = r.breaker.AdmitsRetry(now) && lane.AdmitsRetry(now)
	return f
}
