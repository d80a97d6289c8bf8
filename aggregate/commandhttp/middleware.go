package commandhttp

import (
	"context"
	"net/http"

	"github.com/daybook-go/daybook/aggregate/admission"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/origin"
)

// Routes configures the middleware for the routes of your own router. Only SQLReads is required. By default it
// authenticates each request, and requires an idempotency key for each command.
type Routes struct {
	// Class is the priority of the requests under overload.
	Class admission.Class
	// Public skips Config.Caller. All callers of such routes share their idempotency keys.
	Public bool
	// Key says whether a request needs an Idempotency-Key to send a command. By default it does: the command fails, and
	// its problem has the status 400. A request that only reads needs none.
	Key KeyRule
	// IfMatch says whether requests may or must have a precondition. It applies to the handler's first write. By default,
	// that write fails with 412 if the request has one, unless the handler passes [bus.IfVersion] itself.
	IfMatch Precondition
	// SQLReads declares the projections that the handlers read with their own SQL, as Read.SQLReads does. A query waits for
	// them before its handler runs, and a write does not.
	SQLReads func(context.Context) error
	// Wait waits for the request's token before the handler runs, as Read.Wait does.
	Wait WaitFunc
	// WriteProblem writes the response to a request that the middleware rejects, for example for its credentials or a
	// malformed header. The default writes application/problem+json.
	WriteProblem func(w http.ResponseWriter, r *http.Request, p *Problem)
}

// Middleware returns middleware that gives the handlers of another router what the API's endpoints have. A handler
// passes the request's context to App.Send, App.Enqueue and the reads of views, and maps their errors with [API.Problem]
// or [API.WriteError].
//
// Commands get the request's caller, tenant and idempotency key. Reads wait for the request's [TokenHeader], and for the
// writes that the handler has committed. Before its first byte, the response gets a token that covers
// all of these. Config.Time and Config.Grace apply to each command, and a request holds a slot of Config.Gate until its
// response begins. The router limits the body, and recovers from panics.
//
// The first command has the request's key. Further ones take turns under numbered keys, so a retry repeats none of them,
// and sends those that are missing. After a fault, no other command is sent, and after a queued command, further ones
// can only be queued. If the commands of a retry may differ or come in another order, name them with [KeyFor].
// Otherwise such a retry can get 422 for a reused key. So does a request whose JSON body differs from that of the first.
//
// A write that would ignore the request's key or precondition fails instead. That includes a repository's write without a
// key, unless it is in the handler's transaction, which the request's key then guards.
//
// The token of a command that is sent after the response has begun cannot reach the client, which is logged. On a
// hijacked connection, each command needs its own key. If middleware is nested, the inner one applies.
//
// Middleware panics if routes has no SQLReads, and neither routes nor the API has a Wait.
func (a *API) Middleware(routes Routes) func(http.Handler) http.Handler {
	if routes.Wait == nil {
		routes.Wait = a.cfg.Wait
	}
	if routes.Wait == nil && routes.SQLReads == nil {
		panic("commandhttp: Routes.SQLReads is nil: " + sqlReadsRemedy)
	}
	if routes.WriteProblem == nil {
		routes.WriteProblem = func(w http.ResponseWriter, _ *http.Request, p *Problem) { a.writeProblem(w, p) }
	}
	return func(next http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			setProtocolHeaders(w.Header(), r)
			err := a.serveExchange(w, r, routes, func(w http.ResponseWriter, r *http.Request) error {
				next.ServeHTTP(w, r)
				return nil
			})
			if err != nil {
				routes.WriteProblem(w, r, a.Problem(r.Context(), err))
			}
		})
	}
}

// serveExchange runs serve with the key, caller and tokens of r. It returns the error of serve, or its own rejection.
func (a *API) serveExchange(w http.ResponseWriter, r *http.Request, routes Routes, serve handler) error {
	x, err := a.beginExchange(w, r, routes)
	if err != nil {
		return err
	}
	writer, failed := &exchangeWriter{ResponseWriter: w, exchange: x}, true
	defer func() { writer.end(failed) }()
	err = serve(writer, x.req.r)
	failed = err != nil
	return err
}

// KeyFor returns the idempotency key for one of several commands of a request behind [API.Middleware]. name tells the
// command from the others, and must be the same in a retry. It is stored, so it must hold no personal data.
//
//	app.Send(ctx, line.Product, Reserve{line.Count}, bus.WithKey(commandhttp.KeyFor(ctx, line.Product)))
//
// Such commands may run in any order, at the same time, and in several transactions. Commands with the same name are
// numbered in their order, so none is taken for the duplicate of another.
//
// KeyFor returns "" if the request has no key, which [Routes.Key] then allows or rejects. It panics if ctx is not that of
// such a request's handler.
func KeyFor(ctx context.Context, name string) string {
	request, err := origin.From(ctx)
	if err != nil {
		panic(err)
	}
	if request == nil {
		panic("commandhttp: KeyFor: the context has no request: pass that of a handler behind API.Middleware")
	}
	return request.Keys.Named(name)
}
