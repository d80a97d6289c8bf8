package flow

import (
	"context"
	"reflect"

	"github.com/google/uuid"
)

// CommandChecker is implemented by a sender that can tell at start-up whether a command has a handler.
type CommandChecker interface {
	// Knows returns nil for the types that Prepare accepts.
	Knows(payload reflect.Type) error
}

// StoreIdentifier is implemented by a sender whose commands may reach a provider that several stores share.
type StoreIdentifier interface {
	// FirstEpoch returns the epoch with which the store was created. A restore keeps it.
	FirstEpoch(ctx context.Context) (uuid.UUID, error)
}
