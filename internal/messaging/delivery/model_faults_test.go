package delivery_test

import "fmt"

// This file checks the outcome of a run. Each group must have applied exactly the messages of its topic, once each, in
// position order within each partition.

type modelFaults struct {
	lost         int // skipped silently
	stuck        int // never reached
	twice        int
	order        int // applied after a later message of its partition
	phantoms     int // never on the topic in this history
	cleanedEarly int // rows were removed although cleanup had to wait for them
}

func (f modelFaults) none() bool { return f == modelFaults{} }

func (f modelFaults) String() string {
	return fmt.Sprintf("lost %d, stuck %d, duplicated %d, reordered %d, phantom %d, cleaned early %d",
		f.lost, f.stuck, f.twice, f.order, f.phantoms, f.cleanedEarly)
}

// count compares the committed effects of every group with the outbox rows.
func (f *modelFaults) count(r *modelRun) {
	if at := r.store.relay.checkpoint; at < r.store.highest {
		f.stuck++
		r.note("the relay has stopped at %d of %d", at, r.store.highest)
	}
	if n := len(r.store.relay.blocked); n > 0 {
		f.stuck++
		r.note("FAULT %d keys are still blocked: %v", n, r.store.relay.blocked)
	}
	for _, i := range r.inboxes {
		f.countInbox(i)
	}
	for _, c := range r.consumers {
		g := c.stored()
		expected := map[modelMessage]bool{}
		for _, m := range r.store.written {
			if m.topic == g.topic && m.position > g.start {
				expected[m] = true
			}
		}
		settled := func(m modelMessage) bool {
			for _, gap := range g.gaps {
				if gap.partition == m.partition && m.position > gap.after && m.position <= gap.upTo {
					return true
				}
			}
			return false
		}
		seen := map[modelMessage]bool{}
		var last [modelPartitions]int64
		for _, m := range g.effects {
			switch {
			case !expected[m]:
				f.phantoms++
				r.note("FAULT %s applied %v, which is not on its topic", g.name, m)
			case seen[m]:
				f.twice++
				r.note("FAULT %s applied %v twice", g.name, m)
			case m.position < last[m.partition]:
				f.order++
				r.note("FAULT %s applied %v after %d", g.name, m, last[m.partition])
			}
			seen[m], last[m.partition] = true, max(last[m.partition], m.position)
		}
		for _, m := range r.store.written {
			switch {
			case !expected[m] || seen[m] || settled(m):
			case m.position > g.applied[m.partition]:
				f.stuck++
				r.note("FAULT %s never reached %v, it is at %v", g.name, m, g.applied)
			default:
				f.lost++
				r.note("FAULT %s skipped %v, it is at %v", g.name, m, g.applied)
			}
		}
	}
}

func (f *modelFaults) add(g modelFaults) {
	f.lost, f.stuck, f.twice = f.lost+g.lost, f.stuck+g.stuck, f.twice+g.twice
	f.order, f.phantoms, f.cleanedEarly = f.order+g.order, f.phantoms+g.phantoms, f.cleanedEarly+g.cleanedEarly
}
