package commandhttp

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"strings"
	"time"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/admission"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/app/instrument"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/base/inner"
)

var aggregates = inner.Of(new(aggregate.Work))

// ErrUnauthenticated produces a 401 response. Config.Caller returns or wraps it if a request has no valid credentials.
var ErrUnauthenticated = errors.New("commandhttp: caller not known")

// Caller is the authenticated sender of a request.
type Caller struct {
	// Tenant is the caller's organization. Under overload, Config.Gate shares capacity fairly between tenants.
	// In a store with tenants, it selects the data that commands, operations and queries reach.
	Tenant string
	// Actor is the user or program that sent the request.
	Actor string
	// Scope is the namespace of the caller's idempotency keys and operations. Callers in other scopes cannot see or
	// replay them. It has at most 200 bytes. The default is derived from Tenant and Actor.
	Scope string
	// Class overrides the endpoint's priority, unless Class is [admission.Normal] or the endpoint's is
	// [admission.Operator].
	Class admission.Class
	// Headers are added to the metadata of the events, for example to carry a trace context.
	Headers map[string]string
	// CorrelationID identifies the business transaction to which the request belongs. The default is the command's ID.
	CorrelationID string
}

// Anonymous is the Config.Caller of an API without users. All its clients share their idempotency keys and operations, so
// their keys must be random.
func Anonymous(*http.Request) (Caller, error) { return Caller{}, nil }

func (c Caller) scope() string {
	return cmp.Or(c.Scope, aggregates.ScopeOf(c.metadata()))
}

func (c Caller) metadata() eventstore.Metadata {
	return eventstore.Metadata{Tenant: c.Tenant, Actor: c.Actor, CorrelationID: c.CorrelationID, Headers: c.Headers}
}

type callerKey struct{}

// CallerFrom returns the caller of the current request, for use in an endpoint's functions. Outside a request it
// returns the zero Caller.
func CallerFrom(ctx context.Context) Caller {
	c, _ := ctx.Value(callerKey{}).(Caller)
	return c
}

// request is an authenticated HTTP request, together with its admission slot.
type request struct {
	carried carried

	api    *API
	r      *http.Request // its context holds the caller
	caller Caller
	class  admission.Class
	pass   *admission.Pass // nil without a gate, and while the request waits
	// unmeasured is true if the request's duration must not count as a latency sample.
	unmeasured bool
}

// begin authenticates a request and waits for admission. It does not read the body.
func (a *API) begin(r *http.Request, class admission.Class, public bool) (*request, error) {
	req := &request{api: a, class: class}
	if !public {
		caller, err := a.cfg.Caller(r)
		if err != nil {
			return nil, callerProblem(err)
		}
		req.caller = caller
		if caller.Class != admission.Normal && class != admission.Operator {
			req.class = caller.Class
		}
	}
	ctx := instrument.ForBus(tenancy.AsCaller(takeOver(r.Context())), a.cfg.Bus)
	ctx = eventstore.WithMetadata(continueTrace(ctx, r.Header), req.caller.metadata())
	if a.cfg.Gate != nil {
		ctx = inner.Of(a.cfg.Bus).Admitted(ctx) // so that a gate on the bus does not admit the command a second time
	}
	req.r = r.WithContext(context.WithValue(ctx, callerKey{}, req.caller))
	return req, req.admit()
}

// continueTrace adds the caller's trace context and the configured baggage keys to ctx. Applications that have telemetry
// but no HTTP instrumentation need it.
func continueTrace(ctx context.Context, header http.Header) context.Context {
	hooks := instrument.Current(ctx)
	if !hooks.Tracing() {
		return ctx
	}
	return hooks.Tracer.Continue(ctx, map[string]string{
		eventstore.HeaderTraceparent: header.Get(eventstore.HeaderTraceparent),
		eventstore.HeaderTracestate:  strings.Join(header.Values(eventstore.HeaderTracestate), ","),
		instrument.HeaderBaggage:     strings.Join(header.Values(instrument.HeaderBaggage), ","),
	})
}

// callerProblem converts an error of Config.Caller. A [*Problem] takes precedence over ErrUnauthenticated.
func callerProblem(err error) error {
	if p, ok := errors.AsType[*Problem](err); ok {
		return p
	}
	if errors.Is(err, ErrUnauthenticated) {
		return unauthenticatedProblem()
	}
	return err
}

func unauthenticatedProblem() *Problem {
	return &Problem{Kind: kindUnauthenticated, Header: http.Header{"Www-Authenticate": {"Bearer"}}}
}

// admit waits for a slot, if the API has a gate.
func (req *request) admit() error {
	if req.api.cfg.Gate == nil {
		return nil
	}
	pass, err := req.api.cfg.Gate.Admit(req.r.Context(), admission.Request{Class: req.class, Tenant: req.caller.Tenant})
	req.pass = pass
	return err
}

// errUnmeasured makes a gate ignore a request's duration, as it does for a cancelled request.
var errUnmeasured = errors.Join(errors.New("commandhttp: not measured"), context.Canceled)

// release frees the request's slot. It can be called more than once.
func (req *request) release(err error) {
	if req.pass == nil {
		return
	}
	var p *Problem
	if req.unmeasured || errors.As(err, &p) && p.Err == nil {
		err = errUnmeasured // the request was rejected, or its duration depended on the client
	}
	req.pass.Done(err)
	req.pass = nil
}

// runWait calls wait with a context that [API.Close] cancels. It fails if Config.Waiting requests are already waiting.
func (a *API) runWait(ctx context.Context, wait func(ctx context.Context) error) error {
	select {
	case a.waiting <- struct{}{}:
	default:
		return &Problem{Kind: kindOverloaded, Detail: "too many requests are waiting", RetryAfter: time.Second}
	}
	defer func() { <-a.waiting }()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(a.closing, cancel)()
	return wait(ctx)
}
