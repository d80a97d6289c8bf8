package eventstore

import "time"

// Health is the status of a running component, for readiness checks and operators.
type Health struct {
	// Component is the component's name, such as "store" or "projection balances v1".
	Component string
	// Ready is false if the component is not doing its work.
	Ready bool
	// State is a single word. Reason explains a problem and its remedy, and is empty if the component is healthy.
	State  string
	Reason string
	// Since is the time at which the state began, if known.
	Since time.Time
	// Parts holds the health of each subcomponent.
	Parts []Health
}
