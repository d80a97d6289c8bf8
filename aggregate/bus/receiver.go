package bus

import (
	"errors"
	"fmt"
	"reflect"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/stage"
)

// Receiver names the party that a queued command calls, for a type that serves several, such as webhooks:
//
//	bus.Receiver(func(target string, c Deliver) string { return c.Endpoint })
//
// Each receiver gets its own circuit breaker and retry budget, so one that fails or hangs does not hold the commands of
// the others. Commands with the same target still keep their order. The empty name means no receiver.
//
// For a saga.Call, name gets the key of the item, if the step has Each, and the saga's state. For a saga.CallOn, it gets
// "" and the saga.Event.
//
// Dispatchers call name, so the option also applies to commands that are queued already. It must be pure and quick. Its
// result is never logged, and only a hash of it is stored.
func Receiver[C any](name func(target string, command C) string) TypeOption {
	return func(c *typeConfig) {
		c.receiver = &stage.Destination{Takes: reflect.TypeFor[C]()}
		if name != nil {
			c.receiver.Name = func(target string, payload any) (string, error) { return name(target, payload.(C)), nil }
		}
	}
}

// checkReceiver validates the argument of Receiver. payload is nil if the caller checks its parameter.
func (c *typeConfig) checkReceiver(payload reflect.Type) error {
	switch r := c.receiver; {
	case r == nil:
	case r.Name == nil:
		return errors.New("bus.Receiver has no function: pass one, or remove the option")
	case payload != nil && r.Takes != payload:
		return fmt.Errorf("bus.Receiver takes a %s: pass a function of %s", r.Takes, payload)
	}
	return nil
}

// setReceiver lets dispatchers find the receivers of the route's commands. declared may be nil.
func (r *route) setReceiver(declared *stage.Destination) {
	if declared == nil {
		return
	}
	r.info.Destination = new(*declared)
	r.info.Destination.Decode = func(contentType string, data []byte) (any, error) {
		payload, _, err := r.decode(contentType, data)
		return payload, err
	}
}
