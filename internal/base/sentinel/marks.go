package sentinel

import (
	"errors"
	"time"
)

// Refusal is the result of bus.Refuse.
type Refusal struct {
	Code string
	Err  error
}

func (e *Refusal) Error() string { return e.Err.Error() }
func (e *Refusal) Unwrap() error { return e.Err }

// Permanent is the result of bus.Permanent.
type Permanent struct{ Err error }

func (e *Permanent) Error() string { return e.Err.Error() }
func (e *Permanent) Unwrap() error { return e.Err }

// RetryAfter is wrapped by the result of bus.RetryAfter.
type RetryAfter struct {
	Delay time.Duration
	Err   error
}

func (e *RetryAfter) Error() string { return e.Err.Error() }
func (e *RetryAfter) Unwrap() error { return e.Err }

// Failure marks a handler's error that is no refusal, even if it wraps the refusal of another command or append.
type Failure struct{ Err error }

func (e *Failure) Error() string { return e.Err.Error() }
func (e *Failure) Unwrap() error { return e.Err }

// Nested wraps the [Refusal] of a command that the function of a saga.Call has sent. It does not refuse the call.
type Nested struct{ Err error }

func (e *Nested) Error() string { return e.Err.Error() }
func (e *Nested) Unwrap() error { return e.Err }

type mark interface {
	error
	isMark()
}

func (*Refusal) isMark()    {}
func (*Permanent) isMark()  {}
func (*RetryAfter) isMark() {}
func (*Failure) isMark()    {}
func (*Nested) isMark()     {}

// Marked reports whether M is the outermost of the marks in err. That mark overrides those that it wraps.
func Marked[M mark](err error) bool {
	outermost, _ := errors.AsType[mark](err)
	_, ok := outermost.(M)
	return ok
}
