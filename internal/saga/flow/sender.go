package flow

import (
	"context"
	"reflect"

	"github.com/google/uuid"
)

// CommandChecker is implemented by a saga.Sender that can tell at start-up whether a command has a handler.
type CommandChecker interface {
	// Knows returns nil for the types that Prepare accepts.
	Knows(payload reflect.Type) error
}

// EffectChecker is implemented by a saga.Sender that can tell at start-up which commands may have undeclared effects.
type EffectChecker interface {
	// Undeclared returns the wire names of the types that have a handler of their own and lack bus.CallsOut.
	Undeclared() map[reflect.Type]string
}

// StoreIdentifier is implemented by a saga.Sender whose commands may reach a provider that several stores share.
type StoreIdentifier interface {
	// FirstEpoch returns the epoch with which the store was created. A restore keeps it.
	FirstEpoch(ctx context.Context) (uuid.UUID, error)
}
