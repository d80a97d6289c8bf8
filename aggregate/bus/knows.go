package bus

import (
	"fmt"
	"reflect"
)

// Knows returns nil if a handler is registered for the Go type, and an [*UnknownCommandError] otherwise. It calls no
// application code.
func (b *Bus) Knows(payload reflect.Type) error {
	_, err := b.routeOf(payload)
	return err
}

func (b *Bus) routeOf(goType reflect.Type) (*route, error) {
	route, known := b.routes.Load().byType[goType]
	if !known {
		reason := "register one with bus.Handle or daybook.Command"
		if goType != nil && goType.Kind() == reflect.Pointer {
			reason = "send the value itself, not a pointer to it"
		}
		return nil, &UnknownCommandError{GoType: fmt.Sprint(goType), reason: reason}
	}
	return route, nil
}
