package commandhttp

import (
	"cmp"
	"context"
	"errors"
	"net"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/admission"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/outage"
	"github.com/daybook-go/daybook/internal/base/sentinel"
	"github.com/daybook-go/daybook/internal/privacy/personal"
)

// refusal marks an error as a refusal by the domain. code is the refusal's stored code, if it has one.
type refusal struct {
	error
	code string
}

func (r refusal) Unwrap() error { return r.error }

// toProblem converts an error to a problem, using the first mapping that recognizes it. The text of a refusal goes to
// the client, and the text of an internal error goes only to the log.
func (a *API) toProblem(err error) *Problem {
	if p, ok := errors.AsType[*Problem](err); ok {
		return p.withRule(refusalCode(err))
	}
	for _, find := range []func(error) *Problem{
		protocolProblem, a.explainRefusal, a.cfg.Problems.registeredProblem, a.cfg.Explain, resourceProblem, unregisteredRefusalProblem, clientProblem,
	} {
		if find == nil {
			continue
		}
		if p := find(err); p != nil {
			return p.withRule(refusalCode(err))
		}
	}
	return serverProblem(err)
}

// withRule returns p with the code of a refusal as its Rule, unless it has one. The codes of Daybook's own refusals are
// left out, because the problem's type identifies them.
func (p *Problem) withRule(code string) *Problem {
	builtIn := []string{"", sentinel.CodeExists, sentinel.CodeTaken, "stream_deleted", "stream_closed", "subject_forgotten"}
	if p.Rule != "" || slices.Contains(builtIn, code) {
		return p
	}
	named := *p
	named.Rule = code
	return &named
}

// protocolProblem maps the errors of preconditions, admission, idempotency keys, authorization, tenants and validation.
// Neither the registry nor the hooks of Config can override these.
func protocolProblem(err error) *Problem {
	var (
		version *aggregate.VersionError
		over    *admission.OverloadedError
		invalid *bus.InvalidCommandError
	)
	switch {
	case errors.As(err, &version):
		p := &Problem{Kind: kindPrecondition, Field: "If-Match", Detail: "the resource is at version " + strconv.FormatInt(int64(version.Have), 10)}
		if version.Have == 0 {
			p.Detail, p.Remedy = "the resource does not exist", "omit If-Match to create it"
		} else {
			p.Header = http.Header{"Etag": {ETag(version.Have)}}
		}
		if version.Want == eventstore.NoStream {
			p.Field, p.Title, p.Remedy = "If-None-Match", "The resource already exists", "read the resource, and send its ETag as If-Match to change it"
		}
		return p
	case errors.Is(err, aggregate.ErrVersion):
		return &Problem{Kind: kindPrecondition, Field: "If-Match"}
	case errors.As(err, &over):
		// Use 429 only if the client can help by sending less.
		if over.Reason == admission.OverShare {
			return &Problem{Kind: kindOverShare, Detail: string(over.Reason), RetryAfter: max(over.RetryAfter, 1)}
		}
		return &Problem{Kind: kindOverloaded, Detail: string(over.Reason), RetryAfter: max(over.RetryAfter, 1)}
	case errors.Is(err, admission.ErrOverloaded):
		return &Problem{Kind: kindOverloaded, RetryAfter: time.Second}
	case errors.Is(err, eventstore.ErrReusedKey):
		return &Problem{Kind: kindKeyUsed, Field: KeyHeader}
	case errors.Is(err, bus.ErrDuplicate):
		return &Problem{Kind: kindExists, Title: "The request has already taken effect", Rule: "duplicate", Remedy: "do not send it again"}
	case errors.Is(err, eventstore.ErrInProgress):
		return &Problem{Kind: kindInProgress, Field: KeyHeader, RetryAfter: time.Second}
	case errors.Is(err, bus.ErrExpired):
		return &Problem{Kind: kindExpired} // no Retry-After, because this key's outcome is final
	case errors.Is(err, bus.ErrForbidden):
		return &Problem{Kind: kindForbidden}
	case isAny(err, eventstore.ErrNoTenant, eventstore.ErrUnknownTenant): // their texts are meant for operators
		return &Problem{Kind: kindForbidden, Title: "The caller has no known tenant", Rule: "tenant-unknown", Err: err}
	case errors.Is(err, eventstore.ErrTenantSuspended) && !errors.Is(err, eventstore.ErrUnconfirmed): // 403 would say that nothing is stored
		return &Problem{Kind: kindForbidden, Title: "The tenant is suspended", Rule: "tenant-suspended", Err: err}
	case errors.Is(err, eventstore.ErrTenantMoved):
		return &Problem{Kind: kindUnavailable, Title: "The tenant is being moved", Rule: "tenant-moved", RetryAfter: 2 * time.Second, Err: err}
	case errors.As(err, &invalid) && invalid.Err != nil:
		return validationProblem(invalid.Err.Error())
	}
	return nil
}

// explainRefusal calls Config.ExplainRefusal if err is a refusal. It passes the same code and text for a first request
// as for its duplicates.
func (a *API) explainRefusal(err error) *Problem {
	if a.cfg.ExplainRefusal == nil || errors.Is(err, eventstore.ErrStreamClosed) {
		return nil
	}
	if stored, ok := errors.AsType[*aggregate.RefusedError](err); ok {
		return a.cfg.ExplainRefusal(stored.Code, stored.Text)
	}
	t, registered := a.cfg.Problems.find(err, "")
	r, refused := errors.AsType[refusal](err)
	if !refused && !registered {
		return nil
	}
	return a.cfg.ExplainRefusal(cmp.Or(r.code, t.Code), err.Error()) // a duplicate will have r.code
}

// registeredProblem maps an error that matches a registered type, by its sentinel or by its refusal code.
func (p *Problems) registeredProblem(err error) *Problem {
	if t, ok := p.find(err, refusalCode(err)); ok {
		return t.newProblem(err.Error())
	}
	return nil
}

// refusalCode returns the code of a refusal, or "".
func refusalCode(err error) string {
	if stored, ok := errors.AsType[*aggregate.RefusedError](err); ok {
		return stored.Code
	}
	r, _ := errors.AsType[refusal](err)
	return r.code
}

func (t ProblemType) newProblem(detail string) *Problem {
	return &Problem{Kind: t.Name, Detail: detail, Rule: t.Code}
}

// resourceProblem maps the errors that say that a resource is missing, is closed or already exists, or that a value is
// taken.
func resourceProblem(err error) *Problem {
	switch {
	case errors.Is(err, bus.ErrNoOperation):
		const remedy = "use the Location header of the 202 response; finished operations are deleted after some time"
		return &Problem{Kind: kindNotFound, Title: "There is no such operation", Remedy: remedy}
	case errors.Is(err, eventstore.ErrStreamNotFound):
		return &Problem{Kind: kindNotFound}
	case errors.Is(err, eventstore.ErrStreamDeleted):
		return &Problem{Kind: kindDeleted}
	case errors.Is(err, eventstore.ErrStreamClosed):
		return &Problem{Kind: kindClosed}
	case errors.Is(err, aggregate.ErrExists):
		return &Problem{Kind: kindExists}
	case errors.Is(err, eventstore.ErrTaken) && cmp.Or(refusalCode(err), sentinel.CodeTaken) == sentinel.CodeTaken:
		// An operation has only its code, so a refusal with the application's own code is not mapped here either.
		return &Problem{Kind: kindTaken, Detail: err.Error()}
	}
	return nil
}

// unregisteredRefusalProblem maps a refusal that has no type in the registry.
func unregisteredRefusalProblem(err error) *Problem {
	if errors.Is(err, personal.ErrForgotten) { // its text would reveal internal calls and the subject
		return &Problem{Kind: kindRule, Detail: "the request has personal data of a person who was erased"}
	}
	if errors.As(err, new(refusal)) || errors.Is(err, aggregate.ErrRefused) {
		return &Problem{Kind: kindRule, Detail: err.Error()}
	}
	return nil
}

// invalidWrite marks an [*eventstore.InvalidError] about a value that a handler built, such as an event that is not in
// the catalog. It is a bug in the application, and not the client's fault.
type invalidWrite struct{ error }

func (e invalidWrite) Unwrap() error { return e.error }

// isInvalidWrite reports whether the error of a command names a field that requests do not supply.
func isInvalidWrite(err error) bool {
	e, ok := errors.AsType[*eventstore.InvalidError](err)
	return ok && !sentinel.IsRequestField(e.Field)
}

// clientProblem maps the remaining errors that the request caused. It must run after the mappings of refusals: a
// decision that returns one of these errors has refused, and a duplicate has only the refusal's code and text.
func clientProblem(err error) *Problem {
	if errors.As(err, new(invalidWrite)) {
		return nil
	}
	if e, ok := errors.AsType[*eventstore.InvalidError](err); ok {
		return &Problem{Kind: kindSyntax, Field: Shorten(e.Field), Value: Shorten(e.Value), Detail: "the value " + e.Reason, Remedy: e.Remedy}
	}
	switch {
	case errors.Is(err, eventstore.ErrInvalid):
		return &Problem{Kind: kindSyntax}
	case rejectsText(err):
		return invalidTextProblem("")
	case errors.Is(err, bus.ErrInvalidCommand):
		return validationProblem("")
	case errors.Is(err, ErrUnauthenticated):
		return unauthenticatedProblem()
	case errors.Is(err, eventstore.ErrReusedID):
		return &Problem{Kind: kindKeyUsed, Detail: "the event IDs of this request were used by another request"}
	case isAny(err, sentinel.ErrNoRow, sentinel.ErrNoDeadLetter, sentinel.ErrNoInstance, sentinel.ErrNoSagaPlan):
		return &Problem{Kind: kindNotFound}
	case isAny(err, sentinel.ErrProjectionRefused, sentinel.ErrDeadLetterRefused, sentinel.ErrSagaRefused, sentinel.ErrNoGap):
		return &Problem{Kind: kindRule, Detail: err.Error()}
	}
	return nil
}

// rejectsText reports whether PostgreSQL rejected a NUL or invalid UTF-8 in a text or jsonb value.
func rejectsText(err error) bool {
	var server interface{ SQLState() string }
	return errors.As(err, &server) && (server.SQLState() == "22021" || server.SQLState() == "22P05")
}

func isAny(err error, targets ...error) bool {
	return slices.ContainsFunc(targets, func(target error) bool { return errors.Is(err, target) })
}

// serverProblem maps an error that is not the client's fault. The error's text goes only to the log.
func serverProblem(err error) *Problem {
	if p := readModelProblem(err); p != nil {
		return p
	}
	switch requested, hasDelay := errors.AsType[*sentinel.RetryAfter](err); {
	case errors.Is(err, eventstore.ErrUnconfirmed):
		return &Problem{Kind: kindUnconfirmed, RetryAfter: time.Second, Err: err}
	case errors.As(err, new(*sentinel.Permanent)):
		return &Problem{Kind: kindFault, Err: err}
	case hasDelay:
		return &Problem{Kind: kindUnavailable, RetryAfter: max(requested.Delay, time.Second), Err: err}
	case errors.Is(err, eventstore.ErrNewerVersion):
		return &Problem{Kind: kindUnavailable, Title: "The server is being upgraded", RetryAfter: time.Second, Err: err}
	case eventstore.IsRetryable(err):
		return &Problem{Kind: kindBusy, RetryAfter: time.Second, Err: err}
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled):
		return &Problem{Kind: kindTimeout, RetryAfter: time.Second, Err: err}
	case errors.As(err, new(net.Error)), outage.Suspected(err), aggregate.IsTransient(err) && !errors.Is(err, eventstore.ErrUnknownType),
		isAny(err, sentinel.ErrNoRange, sentinel.ErrStandby, sentinel.ErrParked, sentinel.ErrErasurePending, eventstore.ErrHistory):
		return &Problem{Kind: kindUnavailable, RetryAfter: 2 * time.Second, Err: err}
	}
	return &Problem{Kind: kindFault, Err: err}
}

// readModelProblem maps the errors of a read model that does not reflect a write yet.
func readModelProblem(err error) *Problem {
	var readModel interface{ RetryAfter(time.Time) time.Duration } // implemented by errors of package projection; importing it would add pgx
	if stale, ok := errors.AsType[*StaleError](err); ok {
		return staleProblem(&stale.Lag, false)
	} else if !errors.As(err, &readModel) || errors.Is(err, eventstore.ErrUnconfirmed) {
		return nil
	}
	return &Problem{
		Kind: kindUnavailable, Title: "The data is not available yet", Remedy: "send the same request again after Retry-After",
		RetryAfter: readModel.RetryAfter(time.Now()), Err: err,
	}
}

// validationProblem returns the problem of a command whose Validate method failed. The client sees the reason.
func validationProblem(reason string) *Problem {
	p := &Problem{Kind: kindRule, Title: "The request is not valid", Detail: reason, Remedy: "see detail"}
	if reason == "" {
		p.Remedy = "check the fields of the request"
	}
	return p
}
