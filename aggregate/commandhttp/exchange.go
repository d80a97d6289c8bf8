package commandhttp

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"slices"
	"sync"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/app/instrument"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/covered"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/joined"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/origin"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/readtoken"
)

// exchange is a request behind [API.Middleware], and what its handler has done.
type exchange struct {
	req       *request
	header    http.Header // of the response
	keys      *origin.Keys
	condition condition
	reads     *tokenReads // nil if the routes have a Wait
	direct    covered.Set // what the handler has read and written without a command or a repository's Handle
	// router is the writer that the middleware was given, if it tells whether its response has begun, as Gin's does.
	router interface{ Written() bool }

	mu           sync.Mutex
	commands     int
	repeats      int
	failure      error         // of the last command that has failed
	pending      []pendingWork // in transactions that are not known to have ended
	usedTx       bool
	metDuplicate bool // the last write was a duplicate, which undoes the other writes of its transaction
	usesWriter   bool // the handler has taken the header from the middleware's writer
	status       int  // 0 until the response begins
	replaced     bool // inner middleware or an endpoint serves the request
}

type exchangeKey struct{}

func exchangeFrom(ctx context.Context) *exchange {
	x, _ := ctx.Value(exchangeKey{}).(*exchange)
	return x
}

// beginExchange authenticates and admits a request, and prepares the context of its handler.
func (a *API) beginExchange(w http.ResponseWriter, r *http.Request, routes Routes) (_ *exchange, err error) {
	req, err := a.begin(r, routes.Class, routes.Public)
	if err != nil {
		return nil, err
	}
	x := &exchange{req: req, header: w.Header(), condition: condition{r: r, rule: routes.IfMatch}}
	x.router, _ = w.(interface{ Written() bool })
	defer func() {
		if err != nil {
			x.reads.end()
			req.release(err)
		}
	}()
	key, err := parseKey(r.Header)
	if err != nil {
		return nil, err
	}
	if err := x.awaitTokens(routes, key != ""); err != nil {
		return nil, err
	}
	var missing error
	if routes.Key == KeyRequired {
		missing = &Problem{Kind: kindKeyMissing, Field: KeyHeader}
	}
	body := &digestedBody{ReadCloser: r.Body, limit: a.cfg.MaxBody}
	x.keys = origin.NewKeys(key, missing, body.digest)
	ctx := context.WithValue(covered.With(req.r.Context(), &x.direct), exchangeKey{}, x)
	ctx = origin.With(ctx, &origin.Request{
		Keys: x.keys, Scope: req.caller.Scope, Class: int(req.class),
		Begin: x.beginCommand, Check: checkText, Conditional: x.condition.apply, NoteWrite: x.noteDirectWrite,
	})
	if x.reads != nil {
		ctx = readtoken.With(ctx, exchangeReads{x.reads, x})
	}
	req.r = req.r.WithContext(ctx)
	if key != "" && r.Body != nil && r.Body != http.NoBody {
		req.r.Body = body
	}
	return x, nil
}

// awaitTokens passes the request's tokens to the routes' Wait, or else to the reads. An unusable token fails a query, and
// no command. RPC sends its queries by POST, so a request that lacks a required key counts as a query too.
func (x *exchange) awaitTokens(routes Routes, hasKey bool) (err error) {
	req := x.req
	isQuery := isGet(req.r) || !hasKey && routes.Key == KeyRequired
	if !isQuery {
		req.takeTokens()
	} else if req.carried.sent, err = req.tokensOfRead(); err != nil {
		return err
	}
	prefer := parsePreferences(req.r.Header)
	prefer.lenient = prefer.lenient && isGet(req.r) // a command must not be decided on stale data
	want, err := req.api.parseConsistency(req.r, prefer, req.carried.sent)
	if err != nil {
		return err
	}
	if !isQuery {
		want.onUnknown = req.reportDropped
	}
	if routes.Wait == nil {
		x.reads = req.newTokenReads(want)
		if isQuery {
			err = routes.SQLReads(req.r.Context())
			x.reads.writeHeaders(x.header)
		}
		return err
	}
	var applied appliedPreferences
	lag, err := req.awaitToken(want, routes.Wait, &applied)
	writeConsistency(x.header, applied, lag)
	return err
}

func isGet(r *http.Request) bool { return r.Method == http.MethodGet || r.Method == http.MethodHead }

// beginCommand implements [origin.Request.Begin].
func (x *exchange) beginCommand(ctx context.Context) (context.Context, func(origin.Ending) error) {
	api := x.req.api
	limit := api.cfg.Time + x.reads.beginCommand()
	work, cancel := api.workContext(ctx, limit)
	judge := &clientJudge[any]{api: api, endpoint: new(Endpoint[any])}
	done := new(covered.Set)
	work = instrument.WithJudge(covered.With(work, done), judge)
	return work, func(e origin.Ending) error {
		cancel()
		x.noteWrite(ctx, done, e)
		if e.Err == nil {
			return nil
		}
		return commandError{cause: e.Err, explained: judge.explainFailure(replyOf(e), e.Err)}
	}
}

func replyOf(e origin.Ending) bus.Reply {
	return bus.Reply{Stream: e.Stream, Token: e.Token, Repeated: e.Repeated, Refused: e.Refused, Stored: e.Stored, Code: e.Code}
}

// noteDirectWrite implements [origin.Request.NoteWrite].
func (x *exchange) noteDirectWrite(ctx context.Context, done *covered.Set, e origin.Ending) {
	if e.Token.IsZero() && !isReplay(replyOf(e), e.Err) { // it has only read
		done.PassTo(&x.direct)
		return
	}
	x.noteWrite(ctx, done, e)
}

// noteWrite records a command that has ended with e, and has done what done holds.
func (x *exchange) noteWrite(ctx context.Context, done *covered.Set, e origin.Ending) {
	isDuplicate := errors.Is(e.Err, bus.ErrDuplicate)
	if isDuplicate && e.Token.IsZero() { // the first attempt has left no record of its positions
		e.Token = x.req.headToken()
	}
	done.NoteRead(e.Token)
	tx := joined.From(ctx)
	x.mu.Lock()
	defer x.mu.Unlock()
	x.usedTx = x.usedTx || tx != nil
	if tx != nil && !isDuplicate {
		x.pending = append(x.pending, pendingWork{tx, done, e.Token})
	} else {
		done.PassTo(&x.req.carried.done)
		x.reads.extend(e.Token)
	}
	x.commands++
	if isReplay(replyOf(e), e.Err) {
		x.repeats++
	}
	x.metDuplicate = isDuplicate
	if !isDuplicate {
		x.failure = cmp.Or(e.Err, x.failure)
	}
	if x.hasBegun() && x.status != http.StatusSwitchingProtocols && !e.Token.IsZero() {
		x.req.reportLateToken()
	}
	if x.mayBeBypassed() {
		x.writeHeaders(true)
	}
}

// hasBegun reports whether it is too late for headers. The caller holds x.mu.
func (x *exchange) hasBegun() bool { return x.status != 0 || x.router != nil && x.router.Written() }

// mayBeBypassed reports whether the router may still answer without the middleware's writer, so that the headers must be
// current at all times. Otherwise they are left alone until the response begins, because another goroutine may be
// setting some. The caller holds x.mu.
func (x *exchange) mayBeBypassed() bool {
	return !x.hasBegun() && !x.replaced && (!x.usesWriter || x.router != nil)
}

// writeHeaders sets the headers for the handler's writes. mayCommit says whether the token must also cover open
// transactions. The caller holds x.mu.
func (x *exchange) writeHeaders(mayCommit bool) {
	if x.commands == 0 && !slices.ContainsFunc(x.direct.Parts(), func(p covered.Part) bool { return p.Written }) {
		return
	}
	if x.commands > 0 && x.repeats == x.commands || x.metDuplicate {
		x.header.Set(ReplayedHeader, "true")
	} else {
		x.header.Del(ReplayedHeader)
	}
	x.header.Del(TokenHeader)
	if token := x.responseToken(mayCommit); !token.IsZero() {
		x.header.Set(TokenHeader, token.String())
	}
}

// noteError corrects the headers before a router answers with an error, which usually follows a rollback.
func (x *exchange) noteError() {
	x.mu.Lock()
	defer x.mu.Unlock()
	if len(x.pending) > 0 && x.mayBeBypassed() {
		x.settle()
		x.writeHeaders(false)
	}
}

// commandError is the error of a command that a handler has sent. The program sees the cause, and [API.Problem] finds
// what the reply has said about it, such as that it is a refusal.
type commandError struct{ cause, explained error }

func (e commandError) Error() string { return e.cause.Error() }
func (e commandError) Unwrap() error { return e.cause }

// respond sets the headers of the response and frees the request's slot. Only its first call has an effect.
func (x *exchange) respond(status int) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if status == http.StatusSwitchingProtocols {
		x.keys.Disable()
	}
	if x.status != 0 || x.replaced {
		return
	}
	if !x.hasBegun() {
		x.settle()
		x.writeHeaders(status < http.StatusBadRequest)
	}
	x.status = status
	x.reads.keepOutOfGate()
	x.reads.writeHeaders(x.header)
	if status < http.StatusBadRequest {
		x.req.release(nil)
	} else {
		x.req.release(cmp.Or(x.failure, errUnmeasured))
	}
}

// takeOver ends the exchange that outer middleware has begun for a request, if any, and returns a context without it.
func takeOver(ctx context.Context) context.Context {
	outer := exchangeFrom(ctx)
	if outer == nil {
		return ctx
	}
	outer.reads.end()
	outer.mu.Lock()
	defer outer.mu.Unlock()
	outer.replaced = true
	outer.req.release(errUnmeasured)
	ctx = origin.Without(covered.With(readtoken.Without(ctx), nil))
	return context.WithValue(ctx, exchangeKey{}, nil)
}
