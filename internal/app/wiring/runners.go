package wiring

import (
	"cmp"
	"errors"
	"fmt"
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

// TopicOf returns the subscription that names the projection, or nil.
func (w *Program) TopicOf(ref consumer.Ref) *Subscription {
	for _, s := range w.ProjectionTopics {
		if slices.Contains(s.Readers, ref) {
			return s
		}
	}
	return nil
}

// checkProjectionTopics refuses a subscription that would never feed the projections that it names.
func (w *Program) checkProjectionTopics() error {
	var errs []error
	for _, s := range w.ProjectionTopics {
		topic := s.Config.Topic
		if !slices.Contains(w.Topics, topic) {
			errs = append(errs, fmt.Errorf("App.Subscribe: this App does not publish topic %q: call App.PublishRoute for it, "+
				"or app.Relay(broker, %[1]q) if its messages are enqueued, or use App.Inbox for another service's topic", topic))
		}
		for _, ref := range s.Readers {
			if !slices.ContainsFunc(w.Async, func(p projection.Definition) bool { return p.ConsumerRef() == ref }) {
				errs = append(errs, fmt.Errorf("App.Subscribe: topic %q: projection %s is inline or not registered: pass it to App.Project, without Inline", topic, ref))
			} else if first := w.TopicOf(ref); first != s {
				errs = append(errs, fmt.Errorf("App.Subscribe: topic %q: projection %s already consumes %q: name it in one call", topic, ref, first.Config.Topic))
			}
		}
	}
	return errors.Join(errs...)
}
