package runtime

import (
	"errors"
	"fmt"
	"strings"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// reactionError marks a failure of a definition, as opposed to one of the database.
type reactionError struct{ error }

func (e reactionError) Unwrap() error { return e.error }

// inputError attributes a failure to the input at index.
func inputError(index int, err error) error { return &consumer.EventError{Index: index, Err: err} }

// causedByInput reports whether a definition or its commands caused err, or the database rejected their values
// (SQLSTATE classes 22 and 23).
func causedByInput(err error) bool {
	if service.Marked(err) {
		return false
	}
	_, reaction := errors.AsType[reactionError](err)
	_, input := errors.AsType[*consumer.EventError](err)
	return reaction || input || errors.Is(err, eventstore.ErrInvalid) || pgsql.Is(err, "22", "23")
}

// instanceError adds the operation and the instance to err, unless its message already names the instance. operation is
// empty or ends with a space.
func instanceError(operation string, ref flow.Ref, err error) error {
	if text := err.Error(); strings.HasPrefix(text, "saga: ") && strings.Contains(text, ref.String()) {
		return err
	}
	return fmt.Errorf("saga: %s%s: %w", operation, ref, err)
}

// safely calls user code and turns a panic into an error.
func (sg *Saga) safely(f func() error) (err error) {
	defer consumer.Recover(&err, "saga: ", sg.name)
	return f()
}
