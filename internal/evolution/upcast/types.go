package upcast

import (
	"cmp"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
)

// Type is an event type of a catalog. A current type is still written. A split type is only read, and each of its
// events becomes several events of other types, called parts. The events of a retired type are skipped.
type Type struct {
	Name string
	// Former holds the names under which the type was stored before it was renamed, sorted.
	Former []string
	// Chain is nil if the type is retired.
	Chain *Chain
	// Split converts an event into its parts. Its argument has the chain's Go type. It is nil unless the type is split.
	Split func(any) ([]any, error)
	// Parts are the types that Split may return.
	Parts []*Type

	targets map[reflect.Type]splitTarget
	owned   *atomic.Bool // see [Type.Owned]
}

// splitTarget describes one Go type that Split may return: the event type that it belongs to, and the version from
// which it must be upcast.
type splitTarget struct {
	part    *Type
	version *version // nil if the part is retired
}

// Current reports whether the type is neither split nor retired.
func (t *Type) Current() bool { return t.Chain != nil && t.Split == nil }

// AddPart declares that Split may return events of the type part, as the Go type of any of its versions. goType and
// steps are the Go type and the steps with which part was declared.
func (t *Type) AddPart(part *Type, goType reflect.Type, steps []Step) error {
	if part.reaches(t) {
		return fmt.Errorf("part %q leads back to %q: give the part a wire name of its own", part.Name, t.Name)
	}
	if slices.Contains(t.Parts, part) {
		return nil
	}
	entries := map[reflect.Type]splitTarget{}
	if part.Chain == nil {
		entries[goType] = splitTarget{part: part}
		for _, s := range steps {
			if s.Kind == Convert {
				entries[s.In] = splitTarget{part: part}
			}
		}
	} else {
		for i, v := range part.Chain.versions {
			if earlier, ok := entries[v.goType]; ok && len(earlier.version.converts) != len(v.converts) {
				return fmt.Errorf("part %q uses %s both before and after %s, so a result has no clear version: "+
					"give that Upcast an input type of its own, and return that type from the split if it must be upcast",
					part.Name, v.goType, earlier.version.converts[0])
			}
			entries[v.goType] = splitTarget{part, &part.Chain.versions[i]}
		}
	}
	if _, ok := entries[goType]; !ok || goType == nil {
		return fmt.Errorf("part %q does not name a Go type of that event: pass its TypeOf", part.Name)
	}
	for shared, other := range t.targets {
		if _, ok := entries[shared]; ok {
			return fmt.Errorf("parts %q and %q both use %s: give each a Go type of its own", other.part.Name, part.Name, shared)
		}
		entries[shared] = other
	}
	t.targets, t.Parts = entries, append(t.Parts, part)
	return nil
}

// reaches reports whether t is other or can be split into other. It compares names, because joined catalogs may each
// have their own copy of a part.
func (t *Type) reaches(other *Type) bool {
	return t.Name == other.Name || slices.ContainsFunc(t.Parts, func(part *Type) bool { return part.reaches(other) })
}

// Expand calls emit, in order, for each current event that value becomes after all splits. value has the chain's Go
// type.
//
// key identifies an emitted event among the parts. It lists the event's index in each split that produced it, such as
// "/2/1", and omits trailing "/0" elements. The key of a part therefore stays the same when another part is split or
// retired later.
func (t *Type) Expand(value any, emit func(name, key string, payload any)) error {
	return t.expand(value, "", nil, emit)
}

// ReadParts decodes and upcasts a stored payload, and then calls [Type.Expand]. Every upcaster and split receives the
// result of prepare instead of its input. t must not be retired, and stored must have passed [Chain.CheckVersion].
func (t *Type) ReadParts(codec Codec, stored int, data []byte, prepare func(any) any, emit func(name, key string, payload any)) error {
	v := t.Chain.at(stored)
	value, dropped, err := v.read.Read(codec, data, v.renames, t.Owned())
	if err = cmp.Or(err, CheckNeeded(dropped)); err == nil {
		value, err = v.convert(value, prepare)
	}
	if err != nil {
		return err
	}
	return t.expand(value, "", prepare, emit)
}

func (t *Type) expand(value any, key string, prepare func(any) any, emit func(name, key string, payload any)) error {
	if t.Split == nil {
		for strings.HasSuffix(key, "/0") {
			key = strings.TrimSuffix(key, "/0")
		}
		emit(t.Name, key, value)
		return nil
	}
	values, err := callRecovering(t.Split, value, prepare)
	if err != nil {
		return fmt.Errorf("split: %w", err)
	}
	for i, value := range values {
		e, ok := t.targets[reflect.TypeOf(value)]
		if !ok || isNilPointer(value) {
			return fmt.Errorf("split: result %d (%T) is nil or not a declared part: return values of the types passed to Split", i+1, value)
		}
		if e.version == nil {
			continue
		}
		if value, err = e.version.convert(value, prepare); err == nil {
			err = e.part.expand(value, key+"/"+strconv.Itoa(i), prepare, emit)
		}
		if err != nil {
			return fmt.Errorf("part %q: %w", e.part.Name, err)
		}
	}
	return nil
}

// Yields returns the sorted names of the current types that an event of type t can become: t itself if it is current,
// and otherwise its parts, recursively.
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

// SameHistory reports whether two types declare the same renames, upcasters and splits. Conversion functions count as
// equal if they have the same input type.
func (t *Type) SameHistory(other *Type) bool {
	return t.history() == other.history() && (t.Chain == nil ||
		slices.EqualFunc(t.Chain.steps, other.Chain.steps, func(a, b Step) bool { return a.In == b.In }))
}

// history returns a text that describes the type's renames, upcasters and splits. It is empty if there are none.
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

// Index is embedded in eventstore.Catalog. It lets [Of] return a catalog's types, without adding an exported method to
// the catalog.
type Index interface{ upcastTypes() Types }

// Of returns the types of an *eventstore.Catalog. The caller must not change them.
func Of(catalog Index) Types { return catalog.upcastTypes() }

// Stored returns the type names under which events of the given types may be stored, including former names and types
// that are split into them. The result is sorted. Without arguments, Stored returns all names.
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
