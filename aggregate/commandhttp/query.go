package commandhttp

import (
	"context"
	"errors"
	"net/http"
	"strconv"

	"github.com/daybook-go/daybook/aggregate/admission"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/sentinel"
)

// Read configures the route of a query that loads a T. Only Load and SQLReads are required. Its functions must be safe
// for concurrent use, and their errors become responses as those of an [Endpoint] do.
type Read[T any] struct {
	// Class is the priority of the requests under overload.
	Class admission.Class
	// Load loads the requested value. Its context is limited by Config.Time and Config.Grace.
	// [eventstore.ErrStreamNotFound] and projection.ErrNotFound become 404, and an invalid cursor becomes 400.
	Load func(ctx context.Context, r *http.Request) (T, error)
	// Version returns the version of the loaded stream. It becomes the ETag, which clients can send with a command as
	// If-Match. Version 0 becomes 404. The ETag does not change when a new release renders the same state differently.
	//
	// By default the ETag is a hash of the body, which is useful only for If-None-Match.
	Version func(T) eventstore.Version
	// Render returns the value to encode as the response body. By default the loaded value is encoded.
	Render func(T) any
	// Stale replaces Render when the value is older than the request's token and the client prefers handling=lenient.
	// By default Render is used, and only the headers show that the value is stale.
	Stale func(T, Lag) any
	// SQLReads declares the projections that Load reads with its own SQL. Set it to projection.Waiter.For, or to [NoSQL] if
	// there are none. The request waits for them before Load runs. Views and sagas need no declaration, because each read
	// of one waits for the token.
	SQLReads func(context.Context) error
	// Wait waits for the request's token before Load runs, in place of all those waits. The default is Config.Wait.
	Wait WaitFunc
}

// NoSQL is the SQLReads of a route that reads no projection with its own SQL.
func NoSQL(context.Context) error { return nil }

const sqlReadsRemedy = "write SQLReads: commandhttp.NoSQL, or name the projections that your own SQL reads with " +
	"SQLReads: projection.NewWaiter(pool, projection.WaiterConfig{}).For(views...)"

// NoWait is a [WaitFunc] that returns immediately. Use it for a route that needs no token, or may serve stale data.
func NoWait(context.Context, eventstore.Token) error { return nil }

// Query adds a route that serves a read. The pattern is an [http.ServeMux] pattern with the method GET. The route
// supports If-Match, If-None-Match and [TokenHeader]. Query panics if Load is nil, if SQLReads is nil and there is no
// Wait, or if the pattern is invalid or conflicts with another.
func Query[T any](a *API, pattern string, q Read[T]) {
	if q.Load == nil {
		panic("commandhttp: " + pattern + ": Read.Load is nil: set it to the function that loads the value")
	}
	if q.Render == nil {
		q.Render = func(found T) any { return found }
	}
	if q.Wait == nil {
		q.Wait = a.cfg.Wait
	}
	if q.Wait == nil && q.SQLReads == nil {
		panic("commandhttp: " + pattern + ": Read.SQLReads is nil: " + sqlReadsRemedy)
	}
	a.handleAdmitted(pattern, q.Class, q.serve)
}

func (q Read[T]) serve(req *request, w http.ResponseWriter) error {
	a, r := req.api, req.r
	match, noneMatch, err := parseConditions(r.Header)
	if err != nil {
		return err
	}
	sent, err := req.tokensOfRead()
	if err != nil {
		return err
	}
	want, err := a.parseConsistency(r, parsePreferences(r.Header), sent)
	if err != nil {
		return err
	}
	if err := checkPath(r); err != nil {
		return err
	}
	var applied appliedPreferences
	lag, err := req.awaitToken(want, q.Wait, &applied)
	writeConsistency(w.Header(), applied, lag)
	if err != nil {
		return err
	}
	reads := req.passToken(want, q.Wait)
	ctx, cancel := req.workContext(reads)
	defer cancel()
	defer reads.end()
	var found T
	if reads != nil {
		err = q.SQLReads(ctx)
	}
	if err == nil {
		found, err = q.Load(ctx, req.r)
	}
	if reads != nil {
		lag, err = reads.endQuery(w.Header(), err)
	}
	if errors.As(err, new(failedWait)) {
		return err
	}
	// Load may wait for the token itself. Any other HistoryError concerns the store, and is not the client's fault.
	if history, ok := errors.AsType[*eventstore.HistoryError](err); ok && sentinel.IsTokenRemedy(history.Remedy) {
		return waitProblem(err, want.token, a.cfg.Tokens)
	}
	if err != nil {
		if p := invalidField(r.URL.Query()); p != nil && a.toProblem(err).Kind == kindFault { // invalid text in a parameter is the likely cause
			return p
		}
		return err
	}
	tag := ""
	if q.Version != nil {
		if tag = ETag(q.Version(found)); tag == "" {
			return &Problem{Kind: kindNotFound}
		}
	}
	var body any
	if lag != nil && q.Stale != nil {
		body = q.Stale(found, *lag)
	} else {
		body = q.Render(found)
	}
	text, err := encode(body)
	switch {
	case err != nil:
		return err
	case lag != nil:
		tag = "" // stale data gets no ETag
	case tag == "":
		tag = contentETag(text)
	}
	return writeConditional(w, match, noneMatch, tag, func() error {
		req.release(nil) // a client that reads slowly must not hold a slot
		writeBody(w, http.StatusOK, text)
		return nil
	})
}

// endQuery ends the reads of a query whose Load has returned err. It sets their headers, and returns their lag and the
// error for the response.
func (t *tokenReads) endQuery(h http.Header, err error) (*Lag, error) {
	t.end()
	writeConsistency(h, t.applied(), t.lag)
	if err != nil && t.failure != nil { // Load may have mistaken it for a missing row
		return nil, t.failure
	}
	return t.lag, err
}

func writeConsistency(h http.Header, applied appliedPreferences, lag *Lag) {
	applied.write(h)
	if lag != nil && lag.Behind >= 0 {
		h.Set(LagHeader, strconv.FormatInt(lag.Behind, 10))
	}
}
