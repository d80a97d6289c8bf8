package commandhttp

import (
	"cmp"
	"context"
	"errors"
	"math"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/app/instrument"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/readtoken"
	"github.com/daybook-go/daybook/internal/command/tokens"
)

// tokenReads implements [readtoken.Request] for a route without a [WaitFunc]. Each read waits for its own view, and all
// share the request's timeout.
type tokenReads struct {
	req    *request
	want   consistency                        // its tokens are those that the request has sent
	tokens atomic.Pointer[[]eventstore.Token] // those, and the tokens of the handler's commands
	life   context.Context                    // ends when the client disconnects, or the route's functions have returned
	cancel context.CancelFunc
	// keepsSlot is set for a command. Its handler may hold a stream for which the other admitted requests wait.
	keepsSlot bool
	ended     atomic.Bool
	ownWaits  sync.Map // see NoteOwnWait

	mu      sync.Mutex // held during a wait; guards the fields below, and the request's slot
	timer   *workTimer // nil until the work begins
	spent   time.Duration
	stale   map[string]bool // has each read model that was waited for; true if its stale rows were accepted
	lag     *Lag            // the largest among those
	failure error           // of the first wait that failed
	// responded is set once a handler behind the middleware has begun its response.
	responded bool
}

// passToken adds the request's token to its context. It returns nil if there is no token, or if the route has a wait.
// Otherwise the caller must call end before it uses the request's slot again.
func (req *request) passToken(want consistency, wait WaitFunc) *tokenReads {
	if wait != nil || want.token.IsZero() {
		return nil
	}
	return req.newTokenReads(want)
}

// newTokenReads is [request.passToken] for a request that may get its first token from a command.
func (req *request) newTokenReads(want consistency) *tokenReads {
	t := &tokenReads{req: req, want: want, stale: map[string]bool{}}
	var sent []eventstore.Token
	if !want.token.IsZero() {
		sent = append([]eventstore.Token{want.token}, want.others...)
	}
	t.tokens.Store(&sent)
	t.life, t.cancel = context.WithCancel(req.r.Context())
	req.r = req.r.WithContext(readtoken.With(req.r.Context(), t))
	return t
}

// end detaches the goroutines that outlive the request. The fields of t then no longer change. t may be nil.
func (t *tokenReads) end() {
	if t == nil {
		return
	}
	t.ended.Store(true)
	t.cancel()
	t.mu.Lock()
	defer t.mu.Unlock()
	t.timer = nil
}

// beginCommand keeps the request's slot from now on, and returns how long the reads of a command may wait. t may be nil.
func (t *tokenReads) beginCommand() time.Duration {
	if t == nil {
		return 0
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.keepsSlot = true
	if len(t.Tokens()) == 0 {
		return 0
	}
	return t.want.timeout
}

// extend makes further reads wait for the token of a command too, with a new timeout. t may be nil.
func (t *tokenReads) extend(token eventstore.Token) {
	if t == nil || token.IsZero() {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	all, _ := tokens.Join(slices.Clone(t.Tokens()), token, math.MaxInt)
	t.tokens.Store(&all)
	t.spent = 0
	t.ownWaits.Clear()
}

// keepOutOfGate makes further reads leave the request's slot alone. t may be nil.
func (t *tokenReads) keepOutOfGate() {
	if t == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.responded = true
}

// writeHeaders sets the headers for the reads so far. t may be nil.
func (t *tokenReads) writeHeaders(h http.Header) {
	if t == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	writeConsistency(h, t.applied(), t.lag)
}

func (t *tokenReads) Tokens() []eventstore.Token { return *t.tokens.Load() }

func (t *tokenReads) IsOwn(token eventstore.Token) bool { return t.req.api.isOwn(token) }

// isOwn reports whether the token is known to be of the API's store.
func (a *API) isOwn(token eventstore.Token) bool {
	if app := instrument.OfBus(a.cfg.Bus); app != nil {
		return token.Epoch() == app.Epoch()
	}
	return token.Epoch() == a.cfg.Tokens.Epoch
}

func (t *tokenReads) NoteOwnWait(model string) { t.ownWaits.Store(model, true) }

func (t *tokenReads) Await(ctx context.Context, read readtoken.Read) (bool, error) {
	if _, own := t.ownWaits.Load(read.Model); own || len(t.Tokens()) == 0 {
		return false, nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	stale, again := t.stale[read.Model]
	if t.ended.Load() || stale && (t.want.lenient || read.Lenient) {
		return false, nil
	}
	if t.timer != nil && !again {
		defer t.timer.pause()()
	}
	// A further read of the same model rarely has to wait, so it does not queue for admission again.
	mayHoldSlot := !again && !t.responded
	yields := mayHoldSlot && !t.keepsSlot && !read.HoldsConnection
	if yields {
		t.req.release(errUnmeasured)
	} else if mayHoldSlot {
		t.req.unmeasured = true
	}
	excused := false // the last wait has failed, so the read must not rely on its server
	wait := read.Wait
	read.Wait = func(ctx context.Context, token eventstore.Token) error {
		err := wait(ctx, token)
		excused = err != nil
		return err
	}
	lag, err := t.wait(ctx, read)
	if t.ended.Load() {
		return false, nil
	}
	if yields && err == nil {
		err = t.req.admit()
	}
	t.stale[read.Model] = lag != nil
	if lag != nil && (t.lag == nil || lag.Behind > t.lag.Behind) {
		t.lag = lag
	}
	if t.failure == nil {
		t.failure = err
	}
	// A decision that returns the error must not store it as a refusal.
	return err == nil && lag == nil && !excused, aggregate.Transient(err)
}

// wait is [API.callWait] for one read, with the time that earlier reads have left.
func (t *tokenReads) wait(ctx context.Context, read readtoken.Read) (lag *Lag, err error) {
	want := t.want
	want.token, want.others = t.Tokens()[0], t.Tokens()[1:]
	want.timeout -= t.spent
	want.lenient = want.lenient || read.Lenient
	began := time.Now()
	defer func() { t.spent += time.Since(began) }()

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(t.life, cancel)()
	var cause error
	wait := func(ctx context.Context, token eventstore.Token) error {
		cause = read.Wait(ctx, token)
		return asWaitError(cause)
	}
	err = t.req.api.runWait(ctx, func(ctx context.Context) (err error) {
		lag, err = t.req.api.callWait(ctx, want, wait, new(appliedPreferences))
		return err
	})
	if p, ok := errors.AsType[*Problem](err); ok && cause != nil {
		return nil, failedWait{p, cause}
	}
	return lag, err
}

// applied returns the preferences that the waits have honoured. Call it after end, or with t.mu held.
func (t *tokenReads) applied() (applied appliedPreferences) {
	if t.want.fromPrefer && len(t.stale) > 0 {
		applied.addWait(t.want.timeout)
	}
	if t.want.lenient && t.lag != nil {
		applied.add("handling=lenient")
	}
	return applied
}

// failedWait is the error of a read whose wait has failed. The program sees the cause, and the client the problem.
type failedWait struct {
	problem *Problem
	cause   error
}

func (e failedWait) Error() string   { return e.cause.Error() }
func (e failedWait) Unwrap() []error { return []error{e.problem, e.cause} }

// asWaitError converts the error of a read's wait to that of a [WaitFunc].
func asWaitError(err error) error {
	e, ok := errors.AsType[*readtoken.Behind](err)
	if !ok {
		return err
	}
	what := "the projection " + e.Projection
	lag := Lag{Want: e.Want, Have: e.Have, Behind: e.Missing, Working: !e.Idle}
	members := map[string]any{}
	if !e.Since.IsZero() {
		members["since"] = e.Since.UTC()
	}
	switch e.Reason {
	case readtoken.Stopped:
		members["state"] = e.State
		return &Problem{Kind: kindStopped, Detail: what + " is " + e.State, Extensions: members, RetryAfter: 10 * time.Second}
	case readtoken.Blocked:
		detail := what + " could not apply a write, and has blocked the affected data; your write is stored"
		return &setAsideError{&Problem{Kind: kindBlocked, Detail: detail, Extensions: members, RetryAfter: cmp.Or(e.RetryAfter, time.Minute)}, lag}
	}
	return &StaleError{lag}
}
