package wiring

import (
	"errors"
	"fmt"

	"github.com/daybook-go/daybook/internal/projection/mirror"
	"github.com/daybook-go/daybook/internal/projection/projector"
)

// CheckMirrors returns the mistakes of mirrors that the runner of projections cannot see.
func (w *Program) CheckMirrors(onShard bool) error {
	var errs []error
	views := map[string]string{} // by the name of a mirror
	for _, m := range w.Mirrors {
		view := m.View().ConsumerRef()
		if err := mirror.CheckView(views[m.Name()], view.Name); err != nil && len(w.Runners()) > 1 { // a runner sees only its own mirrors
			errs = append(errs, fmt.Errorf("mirror %q: %w", m.Name(), err))
		}
		views[m.Name()] = view.Name
		if len(w.Projections()) == 0 { // there is no runner then
			errs = append(errs, fmt.Errorf("mirror %q: its view %s is not registered: pass it to App.Project", m.Name(), view))
		}
		for _, p := range w.Projections() {
			if !onShard || p.ConsumerRef() != view {
				continue
			}
			if subject, err := projector.Inspect(p); err == nil && !subject.Declared(true).MirrorTable().PerTenant {
				errs = append(errs, fmt.Errorf("mirror %q: its view %s is Global, so the shards would overwrite each other's rows: mirror a view without Global", m.Name(), view))
			}
		}
	}
	return errors.Join(errs...)
}
