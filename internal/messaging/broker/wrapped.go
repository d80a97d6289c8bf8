package broker

import (
	"cmp"
	"reflect"
	"sync"

	"github.com/ThreeDotsLabs/watermill/message"
)

// maxWrappers limits a search, because wrappers can refer to each other.
const maxWrappers = 32

// Hidden is what an application's wrapper has in its fields. Messages must still pass through the wrapper.
type Hidden[T any] struct {
	// Value is zero if nothing was found.
	Value T
	// Unreadable is set if nothing was found, but a function, a collection or a field that a lock may guard could hold it.
	Unreadable bool
}

// FindClient returns the client that publisher is or wraps.
func FindClient(publisher message.Publisher) Hidden[*Client] {
	return find[Client, message.Publisher](publisher)
}

// FindGrantAuditor returns publisher if it is a [GrantAuditor], or else the client that it wraps, or nil.
func FindGrantAuditor(publisher message.Publisher) GrantAuditor {
	if auditor, ok := publisher.(GrantAuditor); ok {
		return auditor
	}
	if client := FindClient(publisher).Value; client != nil {
		return client
	}
	return nil
}

// FindAudited returns s if it is an [AuditedSubscriber], or else the one that it wraps. If that is a whole client, the
// result has the name durable.
func FindAudited(s message.Subscriber, durable string) Hidden[AuditedSubscriber] {
	if audited, ok := s.(AuditedSubscriber); ok {
		return Hidden[AuditedSubscriber]{Value: audited}
	}
	found := find[subscriber, message.Subscriber](s)
	if found.Value == nil {
		return Hidden[AuditedSubscriber]{Unreadable: found.Unreadable}
	}
	return Hidden[AuditedSubscriber]{Value: &subscriber{client: found.Value.client, durable: cmp.Or(found.Value.durable, &durable)}}
}

// find follows the fields that implement Role to the nearest *T. It always reads embedded fields, which the wrapper's
// promoted methods also read without a lock.
func find[T, Role any](wrapper Role) (found Hidden[*T]) {
	role := reflect.TypeFor[Role]()
	queue := []reflect.Value{reflect.ValueOf(wrapper)}
	for i := 0; i < min(len(queue), maxWrappers); i++ {
		v := queue[i]
		if v.Kind() == reflect.Interface {
			v = v.Elem()
		}
		if v.IsValid() && v.Type() == reflect.TypeFor[*T]() {
			return Hidden[*T]{Value: (*T)(v.UnsafePointer())} // Interface refuses an unexported field
		}
		switch v = reflect.Indirect(v); v.Kind() {
		case reflect.Func, reflect.Slice, reflect.Array, reflect.Map:
			found.Unreadable = true
		case reflect.Struct:
			for field, value := range v.Fields() {
				switch {
				case !implements(field.Type, role):
					found.Unreadable = found.Unreadable || provides(field.Type, role)
				case field.Anonymous || !hasLock(v.Type()):
					queue = append(queue, value)
				default:
					found.Unreadable = true
				}
			}
		}
	}
	return found
}

// provides reports whether t is a collection of values with the role, or a function that returns one.
func provides(t, role reflect.Type) bool {
	switch t.Kind() {
	case reflect.Slice, reflect.Array, reflect.Map:
		return implements(t.Elem(), role)
	case reflect.Func:
		return t.NumOut() > 0 && implements(t.Out(0), role)
	}
	return false
}

func hasLock(t reflect.Type) bool {
	for field := range t.Fields() {
		if implements(field.Type, reflect.TypeFor[sync.Locker]()) {
			return true
		}
	}
	return false
}

func implements(t, role reflect.Type) bool {
	return t.Implements(role) || reflect.PointerTo(t).Implements(role)
}
