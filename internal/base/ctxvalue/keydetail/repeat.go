package keydetail

import (
	"fmt"

	"github.com/google/uuid"
)

// Repeat marks a command that has failed validation, or its key. A call with this mark stores nothing. It succeeds if the
// key already holds the same command, and otherwise returns the error of the validation.
//
//   - Bus.Dispatch looks for an outcome, and calls neither middleware nor a handler.
//   - Queue.Enqueue returns the first operation.
//   - aggregate.Expire, Handle and Transact return the first outcome.
//
// A bus.Command and an aggregate.IdempotencyOption embed a Repeat, as the former does a [Mask]. The zero value is no mark.
type Repeat struct{ invalid error }

func (r *Repeat) repeatMark() *Repeat { return r }

// Repeatable is a *bus.Command or an *aggregate.IdempotencyOption.
type Repeatable interface{ repeatMark() *Repeat }

// SetInvalid marks c with the error of its validation. A nil error removes the mark.
func SetInvalid(c Repeatable, invalid error) { c.repeatMark().invalid = invalid }

// InvalidOf returns the error that was passed to [SetInvalid], or nil.
func InvalidOf(c Repeatable) error { return c.repeatMark().invalid }

// RepeatReader is embedded by a queue that honors the mark of [Repeat].
type RepeatReader struct{}

func (RepeatReader) readsRepeat() {}

// RepeatQueue is a queue that embeds a [RepeatReader].
type RepeatQueue interface{ readsRepeat() }

var operationNamespace = uuid.NewSHA1(uuid.NameSpaceURL, []byte("urn:daybook:operations"))

// OperationID returns the ID of the command, and of its operation, that is enqueued with a caller's scope and key.
func OperationID(scope, key string) uuid.UUID {
	return uuid.NewSHA1(operationNamespace, fmt.Appendf(nil, "%d:%s%s", len(scope), scope, key))
}
