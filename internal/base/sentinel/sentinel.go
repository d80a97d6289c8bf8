// Package sentinel defines errors of packages that import pgx, so that package commandhttp can map them to a status
// without importing pgx. Each error is documented where it is exported.
package sentinel

import (
	"errors"
	"slices"
)

// ErrDuplicate is exported as aggregate.ErrDuplicate.
var ErrDuplicate = errors.New("the write has taken effect earlier: roll back the transaction, and treat the request as done")

// Errors of lookups.
var (
	ErrNoRow        = errors.New("projection: no row for this key")
	ErrNoDeadLetter = errors.New("deadletter: not found")
	ErrNoInstance   = errors.New("saga: no such instance")
	ErrNoSagaPlan   = errors.New("saga: no such plan")
)

// Errors of operator actions that do not apply in the current state.
var (
	ErrProjectionRefused = errors.New("refused")
	ErrDeadLetterRefused = errors.New("deadletter: refused")
	ErrSagaRefused       = errors.New("saga: refused")
	ErrNoGap             = errors.New("inbox: no gap to accept")
)

// Errors after which the same call can succeed.
var (
	ErrParked         = errors.New("projection: a partition key is blocked")
	ErrNoRange        = errors.New("postgres: no range for the next position: run ensure_ranges")
	ErrStandby        = errors.New("postgres: the server is a standby: connect to the primary")
	ErrErasurePending = errors.New("the key is destroyed, but the erasure is not complete")
)

// The stored codes of aggregate.ErrExists and eventstore.ErrTaken.
const (
	CodeExists = "aggregate.exists"
	CodeTaken  = "eventstore.taken"
)

// The remedies of an eventstore.HistoryError for a token that the log cannot satisfy.
const (
	RemedyOtherEpoch = "discard the token and read the current state"
	RemedyLostCommit = "drop the token, read the current state and send the command again if it still applies"
	RemedyBeyondLog  = "the write has not committed, or the log has lost commits: check the transaction and the database, then discard the token"
)

// IsTokenRemedy reports whether a HistoryError with this remedy concerns a token. The store itself may then be sound.
func IsTokenRemedy(remedy string) bool {
	return remedy == RemedyOtherEpoch || remedy == RemedyLostCommit || remedy == RemedyBeyondLog
}

// IsRequestField reports whether requests supply the field that an eventstore.InvalidError names. Handlers build the others.
func IsRequestField(field string) bool {
	return slices.Contains([]string{"stream id", "PartitionKey", "token", "position", "AtVersion", "AsOf", "After"}, field)
}

// InlineRefusal is a declared refusal that came from an append, through an inline projection or another hook.
type InlineRefusal struct {
	Code string
	// Text omits the calls that led to the hook, because clients read it.
	Text string
	Err  error
}

func (e *InlineRefusal) Error() string { return e.Text }
func (e *InlineRefusal) Unwrap() error { return e.Err }
