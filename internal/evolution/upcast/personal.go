package upcast

import (
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"

	"github.com/daybook-go/daybook/internal/privacy/personal"
)

// CheckUntagged reports each field of these events that has no privacy tag, although the same field is personal in one of
// them or in others.
func (ts Types) CheckUntagged(others []reflect.Type) error {
	var stored []*Type
	sources := slices.Clip(others)
	for _, name := range slices.Sorted(maps.Keys(ts)) {
		if t := ts[name]; t.Name == name && t.Current() {
			if _, taggable := t.Chain.Codec().(personal.Locator); taggable {
				stored = append(stored, t)
			}
			if personal.Has(t.Chain.GoType()) {
				sources = append(sources, t.Chain.GoType())
			}
		}
	}
	var errs []error
	for i := 0; i < len(stored) && len(sources) > 0; i++ {
		for _, err := range personal.CheckNames(stored[i].Chain.GoType(), sources) {
			errs = append(errs, fmt.Errorf("event %q: %w", stored[i].Name, err))
		}
	}
	return errors.Join(errs...)
}

// Withhold sets the Go names of the fields that another release encrypts, and that this type would store in clear text.
// It holds for the whole process, because a catalog is shared by all stores, and has no database to ask.
func (c *Chain) Withhold(fields []string) { c.withheld.Store(&fields) }

// CheckWithheld returns an error that matches [ErrNewerVersion] if v has a value in such a field. Call it before storing v.
func (c *Chain) CheckWithheld(v any) error {
	if fields := c.withheld.Load(); fields != nil && len(*fields) > 0 {
		if field := personal.FirstFilled(v, *fields); field != "" {
			return fmt.Errorf("%w: field %s is personal in another release, and this one would store it unencrypted: "+
				"deploy the release with the tag, or accept the finding personal-tag-lost", ErrNewerVersion, field)
		}
	}
	return nil
}
