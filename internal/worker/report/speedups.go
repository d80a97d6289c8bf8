package report

import "github.com/daybook-go/daybook/internal/command/ability"

// IncludeSpeedups adds the entries of c, also later ones, to the report that has the results of t. They start no report:
// a script would then count as a running process, and make statements of its own.
func (t *Tally) IncludeSpeedups(c *ability.Collector) { t.speedups.Store(c) }

// AddSpeedups includes the entries of a worker's c in the report until remove is called.
func (r *Reporter) AddSpeedups(c *ability.Collector) (remove func()) {
	var t Tally
	t.IncludeSpeedups(c)
	return r.addTally(&t)
}

func (r *Reporter) collectSpeedups() (all []ability.Off) {
	for _, t := range r.storeTallies(false) {
		if c := t.speedups.Load(); c != nil {
			all = append(all, c.List()...)
		}
	}
	return all
}
