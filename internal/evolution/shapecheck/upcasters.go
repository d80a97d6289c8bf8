package shapecheck

import (
	"context"
	"slices"

	"github.com/daybook-go/daybook/internal/evolution/upcast"
)

// NewUpcasts returns those of the stored type names whose events pass an Upcast function that no release has had yet.
// consumer names the scope that reads them, apart from the types that it shares with an aggregate.
func (c Checker) NewUpcasts(ctx context.Context, scopes []Scope, consumer string, names []string) (converted []string, _ error) {
	for _, name := range names {
		i := slices.IndexFunc(scopes, func(s Scope) bool { return s.Name == consumer && s.Types[name] != nil })
		if i < 0 {
			i = slices.IndexFunc(scopes, func(s Scope) bool { return s.category != "" && s.Types[name] != nil })
		}
		if i < 0 || !scopes[i].Types[name].Current() {
			continue
		}
		s, t := scopes[i], scopes[i].Types[name]
		last := 0
		for _, step := range t.Chain.Steps() {
			if step.Kind == upcast.Convert {
				last = step.From
			}
		}
		if last == 0 {
			continue
		}
		r, err := c.load(ctx, s)
		if err != nil {
			return nil, err
		}
		known := 0
		for _, e := range r.Declared {
			if s.Types[e.Name] == t {
				known = max(known, e.Version)
			}
		}
		if 0 < known && known <= last {
			converted = append(converted, name)
		}
	}
	return converted, nil
}
