// Package outage recognizes failures of the database that no statement or message has caused. It does not import the
// driver, so every package can use it; pgsql.IsOutage adds the driver's own errors.
package outage

import (
	"errors"
	"net"
	"slices"
	"strings"
)

// ErrUnavailable is exported as eventstore.ErrUnavailable.
var ErrUnavailable = errors.New("eventstore: database unavailable")

// ErrUnconfirmed is exported as eventstore.ErrUnconfirmed.
var ErrUnconfirmed = errors.New("eventstore: append not confirmed")

// ErrWaitCancelled is the cause of [ErrUnconfirmed] if a caller or an operator has ended the wait for a standby. An
// automatic retry would only wait again.
var ErrWaitCancelled = errors.New("the wait for a synchronous standby was cancelled, so a failover can lose the commit")

// Mark returns an error with the text of err that also matches [ErrUnavailable]. The caller must know that err comes
// from the store's database, because workers retry a marked error without limit.
func Mark(err error) error {
	if err == nil || errors.Is(err, ErrUnavailable) {
		return err
	}
	return markedError{err}
}

type markedError struct{ error }

func (e markedError) Unwrap() error      { return e.error }
func (markedError) Is(target error) bool { return target == ErrUnavailable }

// MarkElsewhere returns an error with the text of err for which [Elsewhere] is true, if err matches [ErrUnavailable]. The
// caller must know that err does not come from the connections of the worker that receives it.
func MarkElsewhere(err error) error {
	if !errors.Is(err, ErrUnavailable) || Elsewhere(err) {
		return err
	}
	return elsewhereError{err}
}

// Elsewhere reports whether err is the outage of a store that a worker's handler has called. It holds up only the work
// that needs that store.
func Elsewhere(err error) bool {
	_, ok := errors.AsType[elsewhereError](err)
	return ok
}

type elsewhereError struct{ error }

func (e elsewhereError) Unwrap() error { return e.error }

// MarkInterrupted returns an error with the text of err for which [Interrupted] is true.
func MarkInterrupted(err error) error { return interruptedError{err} }

// Interrupted reports whether a deadline passed during one of the store's own statements. That alone is not an outage,
// because the caller may have used up the time earlier.
func Interrupted(err error) bool {
	_, ok := errors.AsType[interruptedError](err)
	return ok
}

type interruptedError struct{ error }

func (e interruptedError) Unwrap() error { return e.error }

// DiskFull is the SQLSTATE of a write that found no space.
const DiskFull = "53100"

// states are the SQLSTATE codes and classes of an outage.
var states = [...]string{
	"08",                                // connection failure; poolers use this class too
	"25006",                             // read-only server, as after a failover
	"53000", DiskFull, "53200", "53300", // resources, memory, connections; 53400 is a limit that one statement exceeded
	"57P0",           // shutdown, crash or start
	"58",             // I/O error
	"XX001", "XX002", // corrupt table or index
}

// IsState reports whether the SQLSTATE code describes an outage.
func IsState(code string) bool {
	return slices.ContainsFunc(states[:], func(state string) bool { return strings.HasPrefix(code, state) })
}

// Suspected reports whether err is marked, has the SQLSTATE of an outage, or is a network failure. It suits errors of
// user code: the same call may succeed later, but the failed server may be another one than the store's.
func Suspected(err error) bool {
	var server interface{ SQLState() string }
	var network *net.OpError
	var lookup *net.DNSError
	return errors.Is(err, ErrUnavailable) || errors.As(err, &server) && IsState(server.SQLState()) ||
		errors.As(err, &network) || errors.As(err, &lookup)
}
