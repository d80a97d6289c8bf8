package ability

import (
	"reflect"

	"github.com/daybook-go/daybook/eventstore"
)

// maxWrappers is the number of nested wrappers through which a store is found. It ends a cycle.
const maxWrappers = 16

// Describer is implemented by Daybook's own stores. A wrapper that embeds one has the method too, but is not its Store.
type Describer interface {
	// Abilities returns the same value each time. It returns nil for a nil store.
	Abilities() *Set
}

// New returns the set of a [Describer], with the abilities whose methods it has. The store turns on the others, and must
// follow [Set.Detour].
func New(store Describer) *Set {
	s := none(store)
	s.addMethods(store)
	s.detours = new(detours)
	return s
}

// Of returns the abilities of an event store or a snapshot store. The caller must not change them. For a [Describer], it
// allocates nothing.
func Of(store any) *Set { return resolve(store, maxWrappers) }

func resolve(store any, wrappers int) *Set {
	if own := described(store); own != nil && own.Store == store {
		return own
	}
	var s *Set
	if inner := observed(store); inner != nil && wrappers > 0 {
		s = new(*resolve(inner, wrappers-1))
		if !reflect.ValueOf(s.Store).Comparable() { // it identifies the queues of streams
			s.Store = store
		}
		// These abilities of the inner store would hide appends from the wrapper.
		s.Keys = Optional[eventstore.OnceAppender]{Off: noKeys}
		if !s.IsOwn() {
			s.Locks = none(store).Locks
		}
		s.observer, _ = store.(eventstore.Appender)
	} else {
		s = none(store)
	}
	s.addMethods(store)
	return s
}

func described(store any) *Set {
	if d, ok := store.(Describer); ok {
		return d.Abilities()
	}
	return nil
}

// observed returns the store that a wrapper declares to observe, or nil. A wrapper that embeds an observer has that
// observer's method, but has declared nothing: its own method would return the observer.
func observed(store any) eventstore.StreamReader {
	wrapper, ok := store.(eventstore.ObservingStore)
	if !ok {
		return nil
	}
	inner := wrapper.ObservedStore()
	for _, field := range embedded(reflect.ValueOf(store)) {
		if hasMethods(field, observingType) && !isSame(field, reflect.ValueOf(inner)) {
			return nil
		}
	}
	return inner
}

var observingType = reflect.TypeFor[eventstore.ObservingStore]()

// hasMethods reports whether an embedded field can give its struct the methods of an interface.
func hasMethods(field reflect.Value, methods reflect.Type) bool {
	return field.Type().Implements(methods) || reflect.PointerTo(field.Type()).Implements(methods)
}

// isSame reports whether a and b are, or point to, the same wrapper. Values that cannot be compared go by their type.
func isSame(a, b reflect.Value) bool {
	a = indirect(a)
	b = indirect(b)
	switch {
	case !a.IsValid() || !b.IsValid() || a.Type() != b.Type():
		return false
	case a.CanAddr() && b.CanAddr():
		return a.Addr().Equal(b.Addr())
	}
	return !a.Comparable() || a.Equal(b)
}

// embedded returns the embedded fields of the struct that v holds or points to.
func embedded(v reflect.Value) (fields []reflect.Value) {
	v = indirect(v)
	if v.Kind() != reflect.Struct {
		return nil
	}
	for field, value := range v.Fields() {
		if field.Anonymous {
			fields = append(fields, value)
		}
	}
	return fields
}

func indirect(v reflect.Value) reflect.Value {
	if v.Kind() == reflect.Interface {
		v = v.Elem()
	}
	return reflect.Indirect(v)
}
