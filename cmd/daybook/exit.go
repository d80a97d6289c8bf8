package main

import (
	"errors"

	"github.com/daybook-go/daybook/outbox/deadletter"
	"github.com/daybook-go/daybook/saga/admin"
)

// The exit codes besides 0 (success) and 1 (failure).
const (
	exitRefused     = 2   // nothing changed: the action was not allowed or not confirmed, or nothing was selected
	exitPlanFailed  = 3   // the awaited plan was stopped or cancelled, or had failures
	exitStuck       = 3   // the saga instance is stuck
	exitInterrupted = 130 // the wait was interrupted; the operation continues
)

// exitError is an error that sets the program's exit code.
type exitError struct {
	code int
	err  error
}

func (e *exitError) Error() string { return e.err.Error() }

func (e *exitError) Unwrap() error { return e.err }

// exitCode returns the program's exit code for the error of a command.
func exitCode(err error) int {
	var exit *exitError
	switch {
	case err == nil:
		return 0
	case errors.As(err, &exit):
		return exit.code
	case errors.Is(err, deadletter.ErrRefused), errors.Is(err, deadletter.ErrNotFound),
		errors.Is(err, admin.ErrOperatorRefused), errors.Is(err, admin.ErrNoInstance), errors.Is(err, admin.ErrNoPlan):
		return exitRefused
	}
	return 1
}
