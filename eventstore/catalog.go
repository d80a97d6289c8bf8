package eventstore

import (
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"

	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/command/tagging"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
)

// Catalog maps Go event types to their stored names, and encodes and decodes their values. Declare one catalog per
// domain package, in a package variable. Use [Join] to read the events of several packages.
//
// A Catalog is immutable and safe for concurrent use.
type Catalog struct {
	index
	tagIndex
	//lint:ignore U1000 inner.Of reads it.
	currentPart

	stored   map[string]*registration // every readable name: current, former, split and retired
	replaces map[string]string        // the value of upcast.ReplacesHeader, by current name
}

// currentTypes indexes the types that are still written. Daybook's own packages reach its methods through a [Catalog].
type currentTypes struct {
	byName map[string]*registration
	byType map[reflect.Type]*registration
}

type currentPart = inner.Part[currentTypes]

// index lets Catalog embed an upcast.Index without exporting the field.
type index = upcast.Index

func emptyCatalog() *Catalog {
	c := &Catalog{index: upcast.Types{}, tagIndex: tagging.Types{}, stored: map[string]*registration{}}
	*inner.Of(c) = currentTypes{byName: map[string]*registration{}, byType: map[reflect.Type]*registration{}}
	return c
}

// NewCatalog returns a catalog of the given event types.
//
// It panics if
//   - no types are given;
//   - a type cannot be stored without loss (see [Msgpack] for the rules);
//   - a name is malformed or used twice, or a Go type has two names;
//   - the upcasters of a type do not end in its Go type;
//   - a tag or a unique key does not fit its type.
//
// The panic lists every problem with its field and remedy. Catalogs are usually package variables, so a mistake stops a
// program or test at startup.
func NewCatalog(types ...AnyEventType) *Catalog {
	catalog := emptyCatalog()
	var errs []error
	for i, t := range types {
		if t == nil {
			errs = append(errs, fmt.Errorf("argument %d is nil: pass the result of TypeOf", i+1))
			continue
		}
		r := t.register()
		if err := errors.Join(r.compile(), catalog.add(r)); err != nil {
			errs = append(errs, err)
		}
	}
	if len(errs) == 0 {
		errs = catalog.linkParts()
	}
	if len(errs) == 0 {
		errs = catalog.indexTags()
	}
	catalog.mustBeValid("NewCatalog", errs, "pass at least one TypeOf")
	catalog.replaces = upcast.Of(catalog).Replaces()
	return catalog
}

// Join returns a catalog of all the types in catalogs. The same type may appear in several of them. Join panics if the
// catalogs disagree about a type's name, Go type, codec, upcasters or tags.
func Join(catalogs ...*Catalog) *Catalog {
	joined := emptyCatalog()
	var errs []error
	for i, c := range catalogs {
		if c == nil {
			errs = append(errs, fmt.Errorf("argument %d is nil: pass the result of NewCatalog", i+1))
			continue
		}
		for _, r := range c.registrations() {
			if existing, ok := joined.stored[r.Name]; ok && existing.Name == r.Name && existing.goType == r.goType && contentType(existing.codec) == contentType(r.codec) {
				if !sameTags(existing, r) {
					errs = append(errs, fmt.Errorf("event type %q has different tags or unique keys in two catalogs: declare it once, in a variable that both use", r.Name))
				}
				if !existing.SameHistory(&r.Type) {
					errs = append(errs, fmt.Errorf("event type %q has different upcasters, former names or parts in two catalogs: declare it once, in a variable that both use", r.Name))
				}
				continue
			}
			if err := joined.add(r); err != nil {
				errs = append(errs, err)
			}
		}
	}
	joined.mustBeValid("Join", append(errs, joined.indexTags()...), "pass at least one catalog")
	joined.replaces = upcast.Of(joined).Replaces()
	return joined
}

func (c *Catalog) mustBeValid(operation string, errs []error, remedy string) {
	if len(errs) == 0 && len(c.stored) == 0 {
		errs = append(errs, fmt.Errorf("there are no event types: %s", remedy))
	}
	if len(errs) > 0 {
		panic(fmt.Sprintf("eventstore: %s: %v", operation, errors.Join(errs...)))
	}
}

func (c *Catalog) add(r *registration) error {
	for _, name := range r.storedNames() {
		if other, ok := c.stored[name]; ok {
			return duplicateNameError(name, other, r)
		}
	}
	if r.goType != nil && r.parts == nil {
		if other, ok := inner.Of(c).byType[r.goType]; ok {
			return fmt.Errorf("%s has two names, %q and %q: keep the name that is already stored, or declare it with RenamedFrom", r.goType, other.Name, r.Name)
		}
		inner.Of(c).byName[r.Name], inner.Of(c).byType[r.goType] = r, r
	}
	for _, name := range r.storedNames() {
		c.stored[name], upcast.Of(c)[name] = r, &r.Type
	}
	return nil
}

func duplicateNameError(name string, a, b *registration) error {
	remedy := "give each event type its own name and a single codec"
	describe := func(r *registration) (text string) {
		switch {
		case r.goType == nil:
			text = "Retired"
		case r.Name != name:
			text = fmt.Sprintf("RenamedFrom of %q", r.Name)
		case r.parts != nil:
			text = "Split"
		default:
			return fmt.Sprintf("%s (%s)", r.goType, contentType(r.codec))
		}
		remedy = "remove one of the declarations, or choose a new name"
		return text
	}
	first, second := describe(a), describe(b)
	return fmt.Errorf("event type %q is registered twice, for %s and %s: %s", name, first, second, remedy)
}

// registrations returns the current, split and retired types, sorted by name.
func (c *Catalog) registrations() (all []*registration) {
	for _, name := range slices.Sorted(maps.Keys(c.stored)) {
		if r := c.stored[name]; r.Name == name {
			all = append(all, r)
		}
	}
	return all
}

// linkParts connects each split type to the catalog's declarations of its parts.
func (c *Catalog) linkParts() (errs []error) {
	for _, r := range c.registrations() {
		for _, t := range r.parts {
			declared := t.register()
			if part, ok := c.stored[declared.Name]; !ok {
				errs = append(errs, fmt.Errorf("split of %q: part %q is not in the catalog: pass it to NewCatalog too", r.Name, declared.Name))
			} else if err := r.AddPart(&part.Type, declared.goType, declared.steps); err != nil {
				errs = append(errs, fmt.Errorf("split of %q: %w", r.Name, err))
			}
		}
	}
	return errs
}

func contentType(codec Codec) string {
	if codec == nil {
		return "no codec"
	}
	return codec.ContentType()
}

// Types returns the sorted names of the current event types. The caller may modify the slice. To build a [Filter], use
// [Catalog.StoredTypes], which includes former names.
func (c *Catalog) Types() []string { return slices.Sorted(maps.Keys(inner.Of(c).byName)) }

// StoredTypes returns the given names plus every stored name whose events are read as one of them through [RenamedFrom]
// or [Split]. Without arguments it returns every name that the catalog can read, including retired ones. The result is
// sorted.
func (c *Catalog) StoredTypes(names ...string) []string {
	stored := append(upcast.Of(c).Stored(names...), names...)
	slices.Sort(stored)
	return slices.Compact(stored)
}

// Contains reports whether name is the stored name of a current event type.
func (c *Catalog) Contains(name string) bool {
	return inner.Of(c).byName[name] != nil
}

// TypeName returns the stored name of the Go type t, and whether t is a current event type.
func (c *currentTypes) TypeName(t reflect.Type) (string, bool) {
	r, ok := c.byType[t]
	if !ok {
		return "", false
	}
	return r.Name, true
}

// GoType returns the Go type registered under name, and whether name is a current event type.
func (c *currentTypes) GoType(name string) (reflect.Type, bool) {
	r, ok := c.byName[name]
	if !ok {
		return nil, false
	}
	return r.goType, true
}
