package deadletter

import (
	"fmt"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/internal/base/sentinel"
	"github.com/daybook-go/daybook/internal/store/bulk"
)

var (
	// ErrNotFound means that the dead letter or plan does not exist or was pruned, or that a selection matches no open
	// dead letter.
	ErrNotFound = sentinel.ErrNoDeadLetter
	// ErrRefused means that an operation would break the order of a partition key, or conflicts with the current state.
	// Nothing was changed. A [*RefusedError] has the details.
	ErrRefused = sentinel.ErrDeadLetterRefused
)

// RefusedError describes a refused operation. It matches [ErrRefused].
type RefusedError struct {
	// What is the operation: "preview", "redrive", "discard", "undo" or "cancel".
	What string
	// ID identifies the dead letter or plan. It is zero if the refusal concerns a whole selection.
	ID uuid.UUID
	// Reason gives the cause and the remedy.
	Reason string
}

// Error returns the operation, its object and the reason.
func (e *RefusedError) Error() string {
	if e.ID == uuid.Nil {
		return fmt.Sprintf("deadletter: %s refused: %s", e.What, e.Reason)
	}
	return fmt.Sprintf("deadletter: %s %s refused: %s", e.What, e.ID, e.Reason)
}

// Is reports whether target is [ErrRefused].
func (e *RefusedError) Is(target error) bool { return target == ErrRefused }

func refuse(operation string, id uuid.UUID, format string, args ...any) error {
	return &RefusedError{What: operation, ID: id, Reason: fmt.Sprintf(format, args...)}
}

func notFound(kind string, id uuid.UUID) error {
	return fmt.Errorf("%w: %s %s", ErrNotFound, kind, id)
}

const check bulk.Validator = "deadletter"
