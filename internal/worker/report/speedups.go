package report

import (
	"slices"

	"github.com/daybook-go/daybook/internal/command/ability"
)

// IncludeSpeedups adds the entries of c, also later ones, to the report that has the results of t. They start no report:
// a script would then count as a running process, and make statements of its own.
func (t *Tally) IncludeSpeedups(c *ability.Collector) { t.speedups.Store(c) }

// AddSpeedups includes the entries of a worker's c in the report until remove is called.
func (r *Reporter) AddSpeedups(c *ability.Collector) (remove func()) {
	var t Tally
	t.IncludeSpeedups(c)
	return r.addTally(&t)
}

func (t *Tally) speedupsOff() []ability.Off {
	if c := t.speedups.Load(); c != nil {
		return c.List()
	}
	return nil
}

func (r *Reporter) collectSpeedups() (all []ability.Off) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for i, t := range r.tallies {
		if slices.Index(r.tallies, t) == i {
			all = append(all, t.speedupsOff()...)
		}
	}
	return all
}
