package commandhttp

import (
	"context"
	"errors"
	"net/http"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/base/sentinel"
	"github.com/daybook-go/daybook/internal/command/refusals"
)

// Problem returns the response that an endpoint would give for err, or nil if err is nil. Its Type, Title and Status
// are set, and its Header includes Retry-After. Like an endpoint, Problem logs the cause of a 5xx. The error of an
// [http.MaxBytesReader] gets 413.
//
// ctx is the context of a handler behind [API.Middleware]. An error that is declared with aggregate.Refuses is a refusal,
// even if the handler has returned it without a command. Problem cannot describe a success, so a [*bus.DuplicateError]
// gets 409. Check for that error first, and answer with its reply.
func (a *API) Problem(ctx context.Context, err error) *Problem {
	if err == nil {
		return nil
	}
	route := unnamedRoute
	if x := exchangeFrom(ctx); x != nil {
		route = x.req.route()
		x.noteError()
	}
	if tooLarge, ok := errors.AsType[*http.MaxBytesError](err); ok && !errors.As(err, new(*Problem)) {
		err = tooLargeProblem(tooLarge.Limit)
	}
	p := a.explain(ctx, route, a.markDeclared(err))
	p.Header = p.headers()
	return p
}

// markDeclared returns the refusal that err stands for, if it is declared and does not come from a command. The client
// sees only the declared text, because the handler's own may be internal.
func (a *API) markDeclared(err error) error {
	if errors.As(err, new(commandError)) || errors.As(err, new(*Problem)) || errors.As(err, new(*sentinel.Failure)) ||
		errors.Is(err, aggregate.ErrRefused) || aggregate.IsTransient(err) {
		return err
	}
	if declared, ok := inner.Of(a.cfg.Bus).Refusals().Match(err); ok {
		return refusal{declared.Err, declared.Code}
	}
	return err
}

// WriteError writes the [API.Problem] of err, which must not be nil, as application/problem+json.
//
// The duplicate of a command in the handler's transaction is no problem. WriteError answers it as a replay: 200 with the
// first result, 204 if there is none, or 202 with the Location of a queued command's operation.
func (a *API) WriteError(w http.ResponseWriter, r *http.Request, err error) {
	if p := a.Problem(r.Context(), err); !a.writeReplay(w, err) {
		a.writeProblem(w, p)
	}
}

// writeReplay answers the duplicate of a write in a transaction. It reports false for any other error.
func (a *API) writeReplay(w http.ResponseWriter, err error) bool {
	if !errors.Is(err, bus.ErrDuplicate) {
		return false
	}
	w.Header().Set(ReplayedHeader, "true")
	switch first, ok := errors.AsType[*bus.DuplicateError](err); {
	case ok && first.Operation != uuid.Nil:
		w.Header().Set("Location", a.operationPath(first.Operation.String()))
		w.WriteHeader(http.StatusAccepted)
	case ok && first.Reply.Result != nil:
		return WriteJSON(w, http.StatusOK, first.Reply.Result) == nil
	default:
		w.WriteHeader(http.StatusNoContent)
	}
	return true
}

// explain returns the complete problem for an error of a request, and logs an internal error.
func (a *API) explain(ctx context.Context, route string, err error) *Problem {
	if command, ok := errors.AsType[commandError](err); ok && !errors.As(err, new(*Problem)) {
		err = command.explained
	}
	p := a.cfg.Problems.complete(a.toProblem(err))
	disconnected := errors.Is(p.Err, context.Canceled) && ctx.Err() != nil
	if p.Err != nil && p.Status >= http.StatusInternalServerError && !disconnected {
		attributes := []any{"route", route, "status", p.Status, "problem", p.Kind, "error", p.Err.Error()}
		if p.Kind == kindFault && errors.As(err, new(handlerError)) {
			attributes = append(attributes, "remedy", refusals.Remedy)
		}
		a.cfg.Logger.Error("request failed", attributes...)
	}
	if e, ok := errors.AsType[*eventstore.InvalidError](err); ok && p.Kind == kindSyntax { // the cause may be a bug in the application
		a.cfg.Logger.Info("request has invalid input", "route", route, "field", Shorten(e.Field), "reason", e.Reason)
	}
	return p
}
