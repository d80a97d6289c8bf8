package stage

import (
	"context"
	"reflect"
	"sync/atomic"

	"github.com/google/uuid"
)

// Info describes a command type of a bus to the workers that execute it.
type Info struct {
	// Pure is set if the handler only decides on aggregates, so it has no effect until its events are stored.
	Pure bool
	// Transaction is set for a command of daybook.Transaction.
	Transaction bool
	// MakesID is set if the type has the option aggregate.NewID. Its commands get their target when they are dispatched.
	MakesID bool
	// WithoutKey is set if the type has the option bus.WithoutKey.
	WithoutKey bool
	// Result is the type of the result that the command declares, or nil.
	Result reflect.Type
	// Call is set if the handler is the function of a saga.Call. Such commands need no order among themselves.
	Call bool
	// Limit is nil if the type has no limit. Types with the same pointer share the limit.
	Limit *Limit
	// Receiver is nil unless Call is set. It holds a value while a manager in this process runs the call's saga.
	Receiver *atomic.Pointer[Receiver]
	// Sent is nil unless Call is set.
	Sent *Sent
	// Destination is nil unless the type has the option bus.Receiver.
	Destination *Destination
}

// ResultOption is the option aggregate.Returns, as a bus sees it.
type ResultOption interface{ ResultType() reflect.Type }

// Destination finds the party that a command calls.
type Destination struct {
	// Takes is the type of the second parameter of the application's function.
	Takes reflect.Type
	// Decode returns the payload of a stored command.
	Decode func(contentType string, data []byte) (payload any, err error)
	// Name returns the name of the party. It runs application code, and may panic.
	Name func(target string, payload any) (string, error)
}

// CanBeLocal reports whether commands of the type can run as local steps.
func (i Info) CanBeLocal() bool { return i.Pure && i.Limit == nil }

// Receiver passes the result of a call to its saga, and reports whether the saga has committed it.
type Receiver func(context.Context, Result) bool

// Result is the encoded result of a successful call. Its personal values are encrypted.
type Result struct {
	Command     uuid.UUID
	ContentType string
	Data        []byte
	Headers     map[string]string // the trace context
}

// Limit has the fields of bus.Limit.
type Limit struct {
	Concurrency int
	PerSecond   float64
}
