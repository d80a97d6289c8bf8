package admin

import (
	"errors"
	"fmt"
	"strings"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/base/sentinel"
	"github.com/daybook-go/daybook/internal/store/bulk"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

var (
	// ErrNoInstance reports an unknown instance or run. See [*NoInstanceError].
	ErrNoInstance = sentinel.ErrNoInstance
	// ErrNoPlan reports an unknown plan.
	ErrNoPlan = sentinel.ErrNoSagaPlan
	// ErrOperatorRefused reports an action that the current state does not allow. Nothing was changed. See [*OperatorError].
	ErrOperatorRefused = sentinel.ErrSagaRefused
)

// NoInstanceError names a missing instance and suggests alternatives. It matches [ErrNoInstance].
type NoInstanceError struct {
	Saga, Key string
	Run       int // 0 if no particular run was requested
	// Keys are the existing keys that sort next to Key. If the saga has no instances, Sagas names the sagas that do.
	Keys, Sagas []string
	// Letters are the saga's dead letters with this key. The start event may be among them.
	Letters []uuid.UUID
}

// Error names the instance and adds the most useful suggestion.
func (e *NoInstanceError) Error() string {
	text := fmt.Sprintf("saga: no instance %q of %q", e.Key, e.Saga)
	if e.Run != 0 {
		text = fmt.Sprintf("saga: no run %d of instance %q of %q", e.Run, e.Key, e.Saga)
	}
	switch {
	case len(e.Letters) > 0:
		return text + ": its start event may be a dead letter; see `" + safetext.Command("daybook deadletter show %s", e.Letters[0]) + "`"
	case len(e.Keys) > 0:
		return text + ": the nearest keys are " + quoteList(e.Keys) + "; `" + safetext.Command("daybook saga list %s", e.Saga) + "` lists all"
	case len(e.Sagas) > 0:
		return text + ": that saga has no instances; sagas with instances are " + quoteList(e.Sagas)
	}
	return text + ": no saga has started in this store"
}

// Is reports whether target is [ErrNoInstance].
func (e *NoInstanceError) Is(target error) bool { return target == ErrNoInstance }

// OperatorError describes a refused action. It matches [ErrOperatorRefused].
type OperatorError struct {
	Action string    // "retry", "answer", "cancel", "mark", "skip", "pause", "resume", "cancel plan", "withdraw"
	Plan   uuid.UUID // zero unless the action applied to a plan
	Reason string
}

// Error names the action and the reason.
func (e *OperatorError) Error() string {
	if e.Plan == uuid.Nil {
		return fmt.Sprintf("saga: %s refused: %s", e.Action, e.Reason)
	}
	return fmt.Sprintf("saga: %s %s refused: %s", e.Action, e.Plan, e.Reason)
}

// Is reports whether target is [ErrOperatorRefused].
func (e *OperatorError) Is(target error) bool { return target == ErrOperatorRefused }

func refusedError(action string, format string, args ...any) error {
	return &OperatorError{Action: action, Reason: fmt.Sprintf(format, args...)}
}

// check validates arguments, and prefixes its errors with "saga".
const check bulk.Validator = "saga"

// wrapError adds the operation, and a remedy if there is one, to a database error.
func wrapError(operation, schema string, err error) error {
	switch {
	case err == nil, errors.Is(err, ErrNoInstance), errors.Is(err, ErrNoPlan), errors.Is(err, ErrOperatorRefused):
		return err
	case pgsql.IsMissing(err):
		return &noTablesError{fmt.Sprintf("saga: %s: schema %q has no saga tables: run `daybook migrate`, or call postgres.Migrate", operation, schema), err}
	case pgsql.Is(err, pgsql.QueryCanceled):
		return fmt.Errorf("saga: %s: statement timed out after %v: %w", operation, statementTimeout, err)
	}
	return fmt.Errorf("saga: %s: %w", operation, err)
}

// noTablesError wraps its cause without repeating its text.
type noTablesError struct {
	text  string
	cause error
}

func (e *noTablesError) Error() string { return e.text }
func (e *noTablesError) Unwrap() error { return e.cause }

func quoteList(names []string) string {
	var quoted []string
	for _, n := range names {
		quoted = append(quoted, fmt.Sprintf("%.100q", n))
	}
	return strings.Join(quoted, ", ")
}
