package flow

import "reflect"

// CommandChecker is implemented by a saga.Sender that can tell at start-up whether a command has a handler.
type CommandChecker interface {
	// Knows returns nil for the types that Prepare accepts.
	Knows(payload reflect.Type) error
}

// CallChecker is implemented by a saga.Sender that can tell at start-up whether a [Call] has a handler.
type CallChecker interface {
	HandlesCall(commandType string) bool
}
