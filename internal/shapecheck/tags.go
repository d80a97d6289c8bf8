package shapecheck

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/daybook-go/daybook/internal/personal"
)

// withPersonal adds the personal fields that the code writes to fields, by type name.
func (s Scope) withPersonal(fields map[string][]string) map[string][]string {
	all := map[string][]string{}
	maps.Copy(all, fields)
	for name, t := range s.Types {
		if s.Partial || t.Name != name || !t.Current() {
			continue
		}
		if paths, _ := personal.Paths(t.Chain.GoType()); len(paths) > 0 {
			paths = append(paths, all[name]...)
			slices.Sort(paths)
			all[name] = slices.Compact(paths)
		}
	}
	return all
}

// CheckTags refuses fields that have lost their personal tag. Code that has started before is only warned about, so
// that it can restart during a deploy.
func (c Checker) CheckTags(ctx context.Context, scopes ...Scope) error {
	var refusals []error
	for _, s := range scopes {
		if s.Partial {
			continue
		}
		r, err := c.load(ctx, s)
		if err != nil {
			return fmt.Errorf("check the shapes of %s: %w", s.Name, err)
		}
		for _, lost := range s.lostTags(r) {
			if slices.Contains(r.Accepted, s.fingerprint(s.Entries(), c.Ignore)) {
				c.Logger.Warn("daybook: this release writes personal data that cannot be erased", "problem", lost.Error())
			} else {
				refusals = append(refusals, lost)
			}
		}
	}
	return errors.Join(refusals...)
}

func (s Scope) lostTags(r *record) (lost []error) {
	for _, name := range slices.Sorted(maps.Keys(r.Personal)) {
		t := s.Types[name]
		if t == nil || !t.Current() {
			continue
		}
		_, untagged := personal.Paths(t.Chain.GoType())
		for _, path := range untagged {
			if slices.Contains(r.Personal[name], path) {
				lost = append(lost, fmt.Errorf(`%s %q: field %s is personal in another release, but %s stores it unencrypted: `+
					`tag it privacy:"personal", or privacy:"public" if that is intended`, s.Kind, name, path, t.Chain.GoType()))
			}
		}
	}
	return lost
}
