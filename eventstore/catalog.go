package eventstore

import (
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"

	"github.com/daybook-go/daybook/internal/evolution/upcast"
)

// Catalog knows a set of event types: it turns events into what is stored and back. A package of domain code has one,
// in a package variable; programs that read several join them with [Join].
//
// A Catalog is immutable and safe for concurrent use.
type Catalog struct {
	index
	stored map[string]*registration // every readable name: current, former, split and retired
	byName map[string]*registration // current types
	byType map[reflect.Type]*registration

	replaces map[string]string // upcast.ReplacesHeader by current name
}

type index = upcast.Index

func emptyCatalog() *Catalog {
	return &Catalog{
		index: upcast.Types{}, stored: map[string]*registration{},
		byName: map[string]*registration{}, byType: map[reflect.Type]*registration{},
	}
}

// NewCatalog makes a catalog of types.
//
// It panics if a type cannot be stored without loss (see [Msgpack] for the rules), if a name is taken or malformed, if
// a Go type has two names, if the steps of a type do not lead to its Go type, or if there are no types. The text lists
// every fault with its field and remedy. Since catalogs are package variables, a mistake stops every program and test
// before main.
func NewCatalog(types ...AnyEventType) *Catalog {
	made := emptyCatalog()
	var faults []error
	for i, t := range types {
		if t == nil {
			faults = append(faults, fmt.Errorf("argument %d is nil: pass the result of TypeOf", i+1))
			continue
		}
		r := t.register()
		if err := errors.Join(r.compile(), made.add(r)); err != nil {
			faults = append(faults, err)
		}
	}
	if len(faults) == 0 {
		faults = made.linkParts()
	}
	made.mustBeWhole("NewCatalog", faults, "pass at least one TypeOf")
	made.replaces = upcast.Of(made).Replaces()
	return made
}

// Join makes a catalog of everything in catalogs. One type may be in several of them. It panics if two of them give
// one name to different Go types, different names to one Go type, or different codecs or upcasters to one type.
func Join(catalogs ...*Catalog) *Catalog {
	joined := emptyCatalog()
	var faults []error
	for i, c := range catalogs {
		if c == nil {
			faults = append(faults, fmt.Errorf("argument %d is nil: pass the result of NewCatalog", i+1))
			continue
		}
		for _, r := range c.registrations() {
			if same, ok := joined.stored[r.Name]; ok && same.Name == r.Name && same.goType == r.goType && contentType(same.codec) == contentType(r.codec) {
				if !same.SameHistory(&r.Type) {
					faults = append(faults, fmt.Errorf("event type %q has different upcasters, former names or parts in two catalogs: declare it once, in a variable that both use", r.Name))
				}
				continue
			}
			if err := joined.add(r); err != nil {
				faults = append(faults, err)
			}
		}
	}
	joined.mustBeWhole("Join", faults, "pass at least one catalog")
	joined.replaces = upcast.Of(joined).Replaces()
	return joined
}

func (c *Catalog) mustBeWhole(operation string, faults []error, remedy string) {
	if len(faults) == 0 && len(c.stored) == 0 {
		faults = append(faults, fmt.Errorf("there are no event types: %s", remedy))
	}
	if len(faults) > 0 {
		panic(fmt.Sprintf("eventstore: %s: %v", operation, errors.Join(faults...)))
	}
}

func (c *Catalog) add(r *registration) error {
	for _, name := range r.storedNames() {
		if other, ok := c.stored[name]; ok {
			return nameTaken(name, other, r)
		}
	}
	if r.goType != nil && r.parts == nil {
		if other, ok := c.byType[r.goType]; ok {
			return fmt.Errorf("%s has two names, %q and %q: keep the one that is stored already, or declare it with RenamedFrom", r.goType, other.Name, r.Name)
		}
		c.byName[r.Name], c.byType[r.goType] = r, r
	}
	for _, name := range r.storedNames() {
		c.stored[name], upcast.Of(c)[name] = r, &r.Type
	}
	return nil
}

func nameTaken(name string, a, b *registration) error {
	remedy := "give each event a name and codec of its own"
	use := func(r *registration) (text string) {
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
		remedy = "a stored name has one meaning, so remove one declaration or choose a new name"
		return text
	}
	first, second := use(a), use(b)
	return fmt.Errorf("event type %q is registered twice, for %s and %s: %s", name, first, second, remedy)
}

// registrations returns the current, split and retired types by name.
func (c *Catalog) registrations() (all []*registration) {
	for _, name := range slices.Sorted(maps.Keys(c.stored)) {
		if r := c.stored[name]; r.Name == name {
			all = append(all, r)
		}
	}
	return all
}

// linkParts connects each split type to the catalog's declarations of its parts.
func (c *Catalog) linkParts() (faults []error) {
	for _, r := range c.registrations() {
		for _, t := range r.parts {
			declared := t.register()
			if part, ok := c.stored[declared.Name]; !ok {
				faults = append(faults, fmt.Errorf("split of %q: part %q is not in the catalog: pass it to NewCatalog too", r.Name, declared.Name))
			} else if err := r.AddPart(&part.Type, declared.goType, declared.steps); err != nil {
				faults = append(faults, fmt.Errorf("split of %q: %w", r.Name, err))
			}
		}
	}
	return faults
}

func contentType(codec Codec) string {
	if codec == nil {
		return "no codec"
	}
	return codec.ContentType()
}

// Types returns the wire names of the current types, sorted. The slice belongs to the caller. A [Filter] needs
// [Catalog.StoredTypes], which adds the names of older events.
func (c *Catalog) Types() []string { return slices.Sorted(maps.Keys(c.byName)) }

// StoredTypes returns names and every other wire name whose events can be read as one of them, because of [RenamedFrom]
// or [Split]. Without names it returns all that the catalog reads, including retired ones. The result is sorted.
func (c *Catalog) StoredTypes(names ...string) []string {
	stored := append(upcast.Of(c).Stored(names...), names...)
	slices.Sort(stored)
	return slices.Compact(stored)
}

// Contains reports whether name is the wire name of a current type.
func (c *Catalog) Contains(name string) bool {
	_, ok := c.byName[name]
	return ok
}

// TypeName returns the wire name of the Go type t.
func (c *Catalog) TypeName(t reflect.Type) (string, bool) {
	r, ok := c.byType[t]
	if !ok {
		return "", false
	}
	return r.Name, true
}

// GoType returns the Go type of a wire name.
func (c *Catalog) GoType(name string) (reflect.Type, bool) {
	r, ok := c.byName[name]
	if !ok {
		return nil, false
	}
	return r.goType, true
}

// CheckImplements returns nil if every Go type of the catalog implements iface, else an error that names each type
// that does not, with the remedy. Values implement it, not pointers: events are values.
func (c *Catalog) CheckImplements(iface reflect.Type) error {
	if iface == nil || iface.Kind() != reflect.Interface {
		return &InvalidError{Field: "event interface", Value: fmt.Sprint(iface), Reason: "is not an interface type", Remedy: "pass reflect.TypeFor of the interface"}
	}
	var faults []error
	for _, name := range c.Types() {
		t := c.byName[name].goType
		switch {
		case t.Implements(iface):
		case reflect.PointerTo(t).Implements(iface):
			faults = append(faults, fmt.Errorf("event type %q (%s) implements %s with a pointer receiver: declare the method on the value, func (%s)", name, t, iface, t.Name()))
		default:
			faults = append(faults, fmt.Errorf("event type %q (%s) does not implement %s: add its methods, or leave the type out of this catalog", name, t, iface))
		}
	}
	return errors.Join(faults...)
}
