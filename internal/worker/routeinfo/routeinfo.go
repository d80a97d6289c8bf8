// Package routeinfo describes the registered command types of a bus to the workers that execute them.
package routeinfo

// Info describes one command type.
type Info struct {
	// Pure is set if the handler only runs the decision of one aggregate, so it has no effect until its events are stored.
	Pure bool
	// Call is set if the handler is the function of a saga.Call. Such commands need no order among themselves.
	Call bool
	// Limit is nil if the type has no limit. Types with the same pointer share the limit.
	Limit *Limit
}

// Limit has the fields of bus.Limit.
type Limit struct {
	Concurrency int
	PerSecond   float64
}
