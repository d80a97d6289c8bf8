package shapecheck

import (
	"context"
	"slices"

	"github.com/daybook-go/daybook/internal/evolution/shape"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
)

// ownWholeTypes makes the consumers of a program without the aggregate wait for its new fields, as the aggregate's own
// program does. It leaves out a type that is known to read a subset: one that lacks a field of every release of the aggregate.
func (c Checker) ownWholeTypes(ctx context.Context, scopes []Scope) (err error) {
	var declared map[string][]shape.Entry
	for _, s := range scopes {
		if !s.Partial || s.Kind != shape.Event {
			continue
		}
		for name, t := range s.Types {
			if name != t.Name || t.Owned() || slices.ContainsFunc(scopes, func(a Scope) bool { return a.category != "" && a.Types[name] != nil }) {
				continue
			}
			if declared == nil {
				if declared, _, err = c.Declared(ctx); err != nil {
					return err
				}
			}
			var releases []shape.Entry
			for _, entries := range declared {
				releases = append(releases, slices.DeleteFunc(slices.Clone(entries), func(e shape.Entry) bool { return s.Types[e.Name] != t })...)
			}
			if len(releases) == 0 || slices.ContainsFunc(releases, s.ReadsWhole) {
				upcast.Types{name: t}.Own()
			}
		}
	}
	return nil
}
