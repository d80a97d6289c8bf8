package wiring

import (
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/saga/flow"
)

// CheckPersonal reports invalid privacy tags, and events, saga states and commands that would store a personal field of
// another type unencrypted. It also records whether the App needs keys. Aggregate states and views need no tags: an erasure
// recomputes them.
func (w *Program) CheckPersonal(b *bus.Bus) error {
	var errs []error
	var events, others []reflect.Type // those with personal fields
	checked := map[reflect.Type]bool{}
	checkTags := func(kind, name string, t reflect.Type) {
		if err := personal.CheckTags(t); err != nil && !checked[t] {
			errs = append(errs, fmt.Errorf("%s %q: %w; give an unrelated tag another key", kind, name, err))
		}
		checked[t] = true
	}
	personalTypes := func(c *eventstore.Catalog, names []string) (types []reflect.Type) {
		for _, name := range names {
			t, _ := inner.Of(c).GoType(name)
			if checkTags("event", name, t); personal.Has(t) {
				types = append(types, t)
			}
		}
		return types
	}
	check := func(kind, name string, chain *upcast.Chain, sources []reflect.Type) {
		checkTags(kind, name, chain.GoType())
		if _, taggable := chain.Codec().(personal.Locator); taggable {
			if personal.Has(chain.GoType()) {
				others = append(others, chain.GoType())
			}
			for _, err := range personal.CheckNames(chain.GoType(), sources) {
				errs = append(errs, fmt.Errorf("%s %q: %w", kind, name, err))
			}
		}
	}
	for _, r := range w.Aggregates {
		events = append(events, personalTypes(r.Events, r.Events.Types())...)
	}
	for _, p := range w.Projections() {
		if c := p.Catalog(); c != nil {
			events = append(events, personalTypes(c, c.Types())...)
		}
	}
	for _, d := range w.Sagas {
		if IsNil(d) {
			continue
		}
		if parts, err := flow.PartsOf(d); err == nil {
			read := personalTypes(parts.Events, parts.Types())
			for _, call := range parts.Calls {
				if call.Result != nil {
					if check("result", call.Type, call.Result, read); personal.Has(call.Result.GoType()) {
						read = append(read, call.Result.GoType())
					}
				}
			}
			for _, send := range parts.Sends {
				if send.Result != nil && personal.Has(send.Result) {
					read = append(read, send.Result)
				}
			}
			if events = append(events, read...); parts.State != nil {
				check("saga", d.Name(), parts.State, read)
			}
		}
	}
	commands := inner.Of(b).StoredTypes()
	for _, name := range slices.Sorted(maps.Keys(commands)) {
		info := inner.Of(b).RouteInfo(name)
		if !info.Call { // the payload of a call is a state or an event
			check("command", name, commands[name], events)
		}
		if info.Transaction && info.Result != nil {
			for _, err := range personal.CheckNames(info.Result, append(slices.Clip(events), commands[name].GoType())) {
				errs = append(errs, fmt.Errorf("the result of command %q: %w", name, err))
			}
		}
	}
	all := slices.Concat(events, others)
	for _, r := range w.Aggregates {
		errs = append(errs, upcast.Of(r.Events).CheckUntagged(all))
	}
	w.NeedsKeys = w.NeedsKeys || len(all) > 0
	return errors.Join(errs...)
}
