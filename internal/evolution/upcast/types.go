package upcast

import (
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"
)

// Type is a current, split or retired event type.
type Type struct {
	Name string
	// Former holds the earlier wire names, sorted.
	Former []string
	// Chain is nil if the type is retired.
	Chain *Chain
	// Split is set if the type is split. It takes a value of the chain's Go type.
	Split func(any) ([]any, error)
	// Parts are the types that Split may return.
	Parts []*Type

	entries map[reflect.Type]entry
}

// entry says where a value returned by Split enters the chain of a part.
type entry struct {
	part    *Type
	version *version // nil if the part is retired
}

// Current reports whether the type is neither split nor retired.
func (t *Type) Current() bool { return t.Chain != nil && t.Split == nil }

// AddPart lets Split return the Go type of any version of part, which was declared with goType and steps.
func (t *Type) AddPart(part *Type, goType reflect.Type, steps []Step) error {
	if part.reaches(t) {
		return fmt.Errorf("part %q leads back to %q: give the part a wire name of its own", part.Name, t.Name)
	}
	if slices.Contains(t.Parts, part) {
		return nil
	}
	entries := map[reflect.Type]entry{}
	if part.Chain == nil {
		entries[goType] = entry{part: part}
		for _, s := range steps {
			if s.Kind == Convert {
				entries[s.In] = entry{part: part}
			}
		}
	} else {
		for i, v := range part.Chain.versions {
			if earlier, ok := entries[v.goType]; ok && len(earlier.version.converts) != len(v.converts) {
				return fmt.Errorf("part %q uses %s both before and after %s, so a result has no clear version: "+
					"give that Upcast an input type of its own, and return that type from the split if it must be upcast",
					part.Name, v.goType, earlier.version.converts[0])
			}
			entries[v.goType] = entry{part, &part.Chain.versions[i]}
		}
	}
	if _, ok := entries[goType]; !ok || goType == nil {
		return fmt.Errorf("part %q does not name a Go type of that event: pass its TypeOf", part.Name)
	}
	for shared, other := range t.entries {
		if _, ok := entries[shared]; ok {
			return fmt.Errorf("parts %q and %q both use %s: give each a Go type of its own", other.part.Name, part.Name, shared)
		}
		entries[shared] = other
	}
	t.entries, t.Parts = entries, append(t.Parts, part)
	return nil
}

// reaches reports whether t is other or can be split into other. It compares names, because joined catalogs may each
// have their own copy of a part.
func (t *Type) reaches(other *Type) bool {
	return t.Name == other.Name || slices.ContainsFunc(t.Parts, func(part *Type) bool { return part.reaches(other) })
}

// Expand calls emit, in order, for each current event that value decodes to. value has the chain's Go type.
//
// An event's key lists its index in each split that led to it, without trailing zeros. The key of a part therefore
// stays the same when another part is split or retired later.
func (t *Type) Expand(value any, emit func(name, key string, payload any)) error {
	return t.expand(value, "", emit)
}

func (t *Type) expand(value any, key string, emit func(name, key string, payload any)) error {
	if t.Split == nil {
		for strings.HasSuffix(key, "/0") {
			key = strings.TrimSuffix(key, "/0")
		}
		emit(t.Name, key, value)
		return nil
	}
	values, err := call(t.Split, value)
	if err != nil {
		return fmt.Errorf("split: %w", err)
	}
	for i, value := range values {
		e, ok := t.entries[reflect.TypeOf(value)]
		if !ok || isNilPointer(value) {
			return fmt.Errorf("split: result %d (%T) is nil or not a declared part: return values of the types passed to Split", i+1, value)
		}
		if e.version == nil {
			continue
		}
		if value, err = e.version.convert(value); err == nil {
			err = e.part.expand(value, key+"/"+strconv.Itoa(i), emit)
		}
		if err != nil {
			return fmt.Errorf("part %q: %w", e.part.Name, err)
		}
	}
	return nil
}

// Yields returns the sorted names of the current types that the type can decode to.
func (t *Type) Yields() (names []string) {
	if t.Current() {
		return []string{t.Name}
	}
	for _, part := range t.Parts {
		names = append(names, part.Yields()...)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// SameHistory reports whether two types declare the same changes. Functions are compared by their types.
func (t *Type) SameHistory(other *Type) bool {
	return t.history() == other.history() && (t.Chain == nil ||
		slices.EqualFunc(t.Chain.steps, other.Chain.steps, func(a, b Step) bool { return a.In == b.In }))
}

// history describes the declared changes of the type, and is empty without any.
func (t *Type) history() string {
	if t.Chain == nil {
		return "retired"
	}
	if t.Current() && t.Chain.Version() == 1 && len(t.Former) == 0 {
		return ""
	}
	var parts []string
	for _, part := range t.Parts {
		parts = append(parts, part.Name)
	}
	slices.Sort(parts)
	return fmt.Sprintf("%q %s %q", t.Former, t.Chain.Fingerprint(), parts)
}

// Types holds the types of a catalog by stored name, former names included.
type Types map[string]*Type

func (ts Types) upcastTypes() Types { return ts }

// Index is embedded in eventstore.Catalog. It gives [Of] access without adding to the catalog's API.
type Index interface{ upcastTypes() Types }

// Of returns the types of an *eventstore.Catalog. The caller must not change them.
func Of(catalog Index) Types { return catalog.upcastTypes() }

// Stored returns the sorted stored names that can decode to one of names. Without names it returns all.
func (ts Types) Stored(names ...string) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(ts)), func(stored string) bool {
		return len(names) > 0 && !slices.ContainsFunc(names, func(name string) bool { return ts[name] != nil && ts[stored].reaches(ts[name]) })
	})
}

// Fingerprint returns a digest of the declared changes of the types that [Types.Stored] selects, or "" if there are
// none.
func (ts Types) Fingerprint(names ...string) string {
	var text []byte
	for _, name := range ts.Stored(names...) {
		if history := ts[name].history(); history != "" {
			text = fmt.Appendf(text, "%q %s\n", name, history)
		}
	}
	return digest(text)
}
