package telemetry

import (
	"context"
	"errors"

	"github.com/daybook-go/daybook/aggregate/admission"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/instrument"
)

// commandOutcome returns "accepted", "duplicate", "rejected" or "failed". A rejection is a business result, not a
// failure.
func commandOutcome(reply bus.Reply, err error) string {
	switch state := bus.StateOf(reply, err); {
	case state == bus.OperationDone && reply.Repeated, errors.Is(err, eventstore.ErrInProgress):
		return "duplicate"
	case state == bus.OperationDone:
		return "accepted"
	case state == bus.OperationRefused:
		return "rejected"
	}
	return "failed"
}

// errorTypes are tried in order.
var errorTypes = []struct {
	err  error
	name string
}{
	{instrument.ErrPanic, "panic"},
	{eventstore.ErrUnconfirmed, "unconfirmed"},
	{eventstore.ErrConflict, "conflict"},
	{admission.ErrOverloaded, "overloaded"},
	{eventstore.ErrBusy, "busy"},
	{bus.ErrExpired, "expired"},
	{bus.ErrForbidden, "forbidden"},
	{bus.ErrInvalidCommand, "invalid"},
	{eventstore.ErrInvalid, "invalid"},
	{eventstore.ErrReusedKey, "reused_key"},
	{eventstore.ErrUnknownType, "unknown_type"},
	{context.DeadlineExceeded, "timeout"},
	{context.Canceled, "canceled"},
}

// errorType returns the attribute error.type: one of a fixed set of names, or "" for nil.
func errorType(err error) (name string) {
	if err == nil {
		return ""
	}
	defer func() {
		if recover() != nil { // a handler may return a nil pointer whose Unwrap panics
			name = otherLabel
		}
	}()
	if _, ok := errors.AsType[*bus.PanicError](err); ok {
		return "panic"
	}
	for _, known := range errorTypes {
		if errors.Is(err, known.err) {
			return known.name
		}
	}
	if _, ok := errors.AsType[sqlError](err); ok {
		return "database"
	}
	return otherLabel
}

type sqlError interface {
	error
	SQLState() string
}
