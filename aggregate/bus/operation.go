package bus

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
)

// OperationState is the state of a queued command.
type OperationState string

// The states of an operation. The last four are final.
const (
	// OperationAccepted means that the command is stored and waits to be executed.
	OperationAccepted OperationState = "accepted"
	// OperationRunning means that the handler has started.
	OperationRunning OperationState = "running"
	// OperationDone means that the command succeeded.
	OperationDone OperationState = "done"
	// OperationRefused means that a business rule refused the command. The refused write stored nothing.
	OperationRefused OperationState = "refused"
	// OperationExpired means that the deadline passed before the command started. It never ran.
	OperationExpired OperationState = "expired"
	// OperationFailed means that the command failed and will not be retried.
	OperationFailed OperationState = "failed"
)

// Finished reports whether the state is final.
func (s OperationState) Finished() bool {
	return s == OperationDone || s == OperationRefused || s == OperationExpired || s == OperationFailed
}

// Operation is the status of a queued command.
type Operation struct {
	// ID identifies the operation within its Scope. It is the ID of the first command accepted under the idempotency
	// key.
	ID uuid.UUID
	// Scope is the command's scope, and Type is its wire name.
	Scope, Type string
	State       OperationState
	// Progress is a fraction from 0 to 1, and Note describes it for users. The handler reports both.
	Progress float64
	Note     string
	// Code is the machine-readable cause of a refusal or failure, and Reason is the human-readable one.
	Code, Reason string
	// Result is the handler's result, encoded with the codec that ContentType names.
	Result      []byte
	ContentType string
	// Stream is the stream that the command addressed, and Version is its version after the command. Both are zero if
	// unknown.
	Stream  eventstore.StreamID
	Version eventstore.Version
	// Token is a consistency token. A read that waits for it sees all that the command wrote or decided on.
	Token eventstore.Token
	// Revision starts at 1 and increases with each change of the operation.
	Revision int64
	// Each of these times is zero until the operation reaches that point.
	AcceptedAt, StartedAt, ChangedAt, FinishedAt time.Time
	// Deadline is the time at which the command expires if it has not started. Zero means no deadline.
	Deadline time.Time
	// RetryAt is when the next attempt of a failing command is due. Reason is then its latest error. RetryAt is zero until
	// the command has had to wait for a retry, and after it has finished.
	RetryAt time.Time
}

// Finished reports whether the operation is in a final state.
func (o Operation) Finished() bool { return o.State.Finished() }

// Operations queues queued commands and reports their status. An App's Queue method returns an implementation.
// Implementations must be safe for concurrent use.
type Operations interface {
	// Enqueue stores the command durably and returns the ID of its operation. The command must have Data; see
	// [Bus.Prepare]. If a command with the same ID, or the same scope and key, is already stored, Enqueue returns that
	// command's ID and stores nothing.
	Enqueue(ctx context.Context, c Command) (uuid.UUID, error)
	// Operation returns the current status of an operation. It returns a [*NoOperationError] if the operation does not
	// exist, was removed, or belongs to another scope. A command that was enqueued in the sender's own transaction,
	// instead of with Enqueue, may have no operation until it finishes.
	Operation(ctx context.Context, scope string, id uuid.UUID) (Operation, error)
	// Watch yields the current status and then each change, and stops when the operation finishes. Rapid changes may be
	// merged. The sequence ends after an error.
	Watch(ctx context.Context, scope string, id uuid.UUID) iter.Seq2[Operation, error]
}

// ErrNoOperation means that an operation was not found. See [NoOperationError].
var ErrNoOperation = errors.New("bus: no such operation")

// NoOperationError reports an operation that was not found. It matches [ErrNoOperation].
type NoOperationError struct {
	Scope string
	ID    uuid.UUID
}

// Error names the operation and the likely causes.
func (e *NoOperationError) Error() string {
	return fmt.Sprintf("bus: operation %s of scope %q was not found: it may have another scope, or have been removed after it finished; "+
		"a command that was sent in a transaction (commands.Enqueue) without a key has no operation until it finishes", e.ID, e.Scope)
}

// Is matches [ErrNoOperation].
func (e *NoOperationError) Is(target error) bool { return target == ErrNoOperation }
