package wiring

import (
	"cmp"
	"slices"

	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/projection"
)

// Runner holds the projections that share their settings and their source.
type Runner struct {
	// Settings and Topic are nil where the projections use those of the App.
	Settings      *projection.Config
	Topic         *Subscription
	Async, Inline []projection.Definition
	Mirrors       []*projection.Mirror
}

// Runners divides the projections and their mirrors among as few runners as possible.
func (w *Program) Runners() (all []*Runner) {
	byRef := map[consumer.Ref]*Runner{}
	for _, p := range w.Projections() {
		ref := p.ConsumerRef()
		settings, topic := w.Settings[ref], w.TopicOf(ref)
		n := slices.IndexFunc(all, func(r *Runner) bool { return r.Settings == settings && r.Topic == topic })
		if n < 0 {
			n, all = len(all), append(all, &Runner{Settings: settings, Topic: topic})
		}
		if byRef[ref] = all[n]; p.IsInline() {
			all[n].Inline = append(all[n].Inline, p)
		} else {
			all[n].Async = append(all[n].Async, p)
		}
	}
	for _, m := range w.Mirrors {
		if len(all) > 0 {
			r := cmp.Or(byRef[m.View().ConsumerRef()], all[0]) // any runner reports a view that is not registered
			r.Mirrors = append(r.Mirrors, m)
		}
	}
	return all
}
