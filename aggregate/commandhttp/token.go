package commandhttp

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/command/tokens"
)

const (
	// TokenHeader carries a consistency token. The token in the response to a command covers what that command wrote or
	// decided on, and the tokens of its request, so a client needs to keep only the newest. It has at most 768 characters.
	//
	// A request can send several tokens, in separate lines or separated by commas, and then waits until the data reflects
	// them. It waits for Prefer: wait=N seconds, or for Config.Patience, and then gets 503. A read with Prefer:
	// handling=lenient gets the stale data instead. A token that is malformed or not in the log fails a read, but no command.
	TokenHeader = "Consistency-Token"
	// LagHeader is set on a stale response to the maximum number of missing events, if that is known.
	LagHeader = "Consistency-Lag"

	// minWait is the timeout of a wait whose request asks for less, such as wait=0.
	minWait = 50 * time.Millisecond
)

// Tokens describes the consistency tokens that a store can issue. The zero value accepts all tokens.
type Tokens struct {
	// Epoch and Partitions are the results of the store's methods with the same names.
	Epoch      uuid.UUID
	Partitions int
}

// Lag describes how far a read model is behind a consistency token.
type Lag struct {
	// Want is the token's position, and Have is the position that the read model has reached.
	Want eventstore.Position `json:"want"`
	Have eventstore.Position `json:"have"`
	// Behind is the maximum number of missing events, or -1 if it is unknown.
	Behind int64 `json:"behind"`
	// Working is false if no process is updating the read model.
	Working bool `json:"working"`
}

// StaleError is returned by a [WaitFunc] if the read model did not reach the token in time. A read with Prefer:
// handling=lenient is still served.
type StaleError struct{ Lag }

// Error returns a message with the maximum number of missing events, if it is known.
func (e *StaleError) Error() string {
	if e.Behind <= 0 {
		return "commandhttp: the read model is not ready yet"
	}
	return "commandhttp: the read model is at most " + strconv.FormatInt(e.Behind, 10) + " events behind"
}

// setAsideError means that a read model has a blocked key. An event that the token may cover has failed, while other keys
// continue. A read with Prefer: handling=lenient is still served.
type setAsideError struct {
	*Problem
	Lag
}

// parse merges the Consistency-Token headers into one token for each of at most maxEpochs epochs. Only a request with a
// tenant can have another epoch than the store's: the tenant may have moved from another shard, which the wait finds out.
//
// It returns the usable tokens, and the problem of the first one that is not.
func (t Tokens) parse(h http.Header, hasTenant bool, maxEpochs int) (all []eventstore.Token, first error) {
	for text, token := range tokens.InHeader(h.Values(TokenHeader)) {
		foreign := t.Epoch != uuid.Nil && token.Epoch() != t.Epoch
		if token.IsZero() || !t.hasValidPartitions(token) && !(foreign && hasTenant) {
			first = cmp.Or[error](first, &Problem{
				Kind: kindSyntax, Field: TokenHeader, Value: Shorten(text), Detail: "the value is not a valid token",
				Remedy: "copy the header unchanged from the response to a write",
			})
			continue
		}
		usable := hasTenant || !foreign
		if usable {
			all, usable = tokens.Join(all, token, maxEpochs)
		}
		if !usable {
			first = cmp.Or[error](first, otherHistoryProblem())
		}
	}
	return all, first
}

// tokensOfRead returns the tokens of a query, all of which must be usable.
func (req *request) tokensOfRead() ([]eventstore.Token, error) {
	if req.hasTenant() {
		return req.api.cfg.Tokens.parse(req.r.Header, true, tokens.MaxEpochs)
	}
	return req.api.cfg.Tokens.parse(req.r.Header, false, 1)
}

// hasValidPartitions reports whether the store has every partition that the token names.
func (t Tokens) hasValidPartitions(token eventstore.Token) bool {
	return t.Partitions <= 0 || !slices.ContainsFunc(token.Marks(), func(m eventstore.Mark) bool { return m.Partition >= t.Partitions })
}

func otherHistoryProblem() *Problem {
	return &Problem{Kind: kindOtherHistory, Field: TokenHeader, Detail: "the database was restored or replaced after the token was issued"}
}

// WaitFunc waits until a read model reflects the writes of a token, and then returns nil. If ctx ends first, it returns
// a [*StaleError] or the context's error. It returns an [*eventstore.HistoryError] if the token is not in the log.
//
// If the request asks not to wait, ctx ends after 50 ms. The first query of a projection.Waiter can still take up to
// Config.Time.
type WaitFunc func(ctx context.Context, token eventstore.Token) error

// consistency holds the token of a request, and says how to wait for it.
type consistency struct {
	token      eventstore.Token
	others     []eventstore.Token // of other epochs than token
	timeout    time.Duration
	fromPrefer bool // timeout comes from Prefer: wait
	lenient    bool
	// onUnknown is set for a command. It is called for a token that is not in the log, which then fails no wait.
	onUnknown func()
}

// excuse returns the error of a wait, or nil if the request continues without that token.
func (want consistency) excuse(err error) error {
	if want.onUnknown == nil || !errors.As(err, new(*eventstore.HistoryError)) {
		return err
	}
	want.onUnknown()
	return nil
}

func (a *API) parseConsistency(r *http.Request, prefer preferences, sent []eventstore.Token) (consistency, error) {
	want := consistency{timeout: a.cfg.Patience, lenient: prefer.lenient}
	if len(sent) > 0 {
		want.token = sent[0]
		want.others = sent[1:]
	}
	if prefer.hasWait {
		want.timeout, want.fromPrefer = min(prefer.wait, a.cfg.MaxPatience), true
	}
	name := a.cfg.WaitParameter
	if query := r.URL.Query(); name != "" && query.Has(name) {
		wait, ok := parseWait(query.Get(name))
		if !ok || wait < 0 || wait > a.cfg.MaxPatience {
			return want, &Problem{
				Kind: kindSyntax, Field: name, Value: Shorten(query.Get(name)),
				Detail: "the value is not a duration from 0 to " + strconv.Itoa(int(a.cfg.MaxPatience/time.Second)) + " seconds",
				Remedy: "send seconds, such as " + name + "=2, or a duration, such as " + name + "=500ms",
			}
		}
		want.timeout, want.fromPrefer = wait, false
	}
	return want, nil
}

// parseWait parses a number of seconds, or a duration with a unit.
func parseWait(text string) (time.Duration, bool) {
	if n, err := strconv.ParseUint(text, 10, 31); err == nil {
		return time.Duration(n) * time.Second, true
	}
	d, err := time.ParseDuration(text)
	return d, err == nil
}

// awaitToken waits for the request's token, if it has one and wait is not nil. The request gives up its admission slot
// during the wait. The results are those of [API.callWait].
func (req *request) awaitToken(want consistency, wait WaitFunc, applied *appliedPreferences) (lag *Lag, err error) {
	if wait == nil || want.token.IsZero() {
		return nil, nil
	}
	req.release(errUnmeasured)
	err = req.api.runWait(req.r.Context(), func(ctx context.Context) (err error) {
		lag, err = req.api.callWait(ctx, want, wait, applied)
		return err
	})
	if err != nil {
		return nil, err
	}
	return lag, req.admit()
}

// callWait calls wait with the request's timeout. If the data remains stale, it returns the lag for a lenient request,
// and a problem for any other.
func (a *API) callWait(ctx context.Context, want consistency, wait WaitFunc, applied *appliedPreferences) (*Lag, error) {
	if want.fromPrefer {
		applied.addWait(want.timeout)
	}
	limit, withTimeout := want.timeout, context.WithTimeout
	if want.timeout <= minWait { // let a slow first query finish: it may find that the data is current
		limit, withTimeout = a.cfg.Time, backoff.WithSoftTimeout
	}
	limited, release := context.WithTimeout(ctx, max(limit, minWait))
	defer release()
	waitCtx, cancel := withTimeout(limited, max(want.timeout, minWait))
	defer cancel()
	err := want.excuse(wait(waitCtx, want.token))
	for _, token := range want.others {
		if err == nil {
			want.token = token
			err = want.excuse(wait(waitCtx, token))
		}
	}
	var stale *StaleError
	var blocked *setAsideError
	switch {
	case err == nil:
		return nil, nil
	case errors.As(err, &blocked) && want.lenient:
		applied.add("handling=lenient")
		return &blocked.Lag, nil
	case errors.As(err, &blocked):
		return nil, blocked.Problem
	case errors.As(err, &stale), waitCtx.Err() != nil && (errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled)):
		lag := Lag{Behind: -1, Working: true}
		if stale != nil {
			lag = stale.Lag
		}
		if want.lenient {
			applied.add("handling=lenient")
			return &lag, nil
		}
		return nil, staleProblem(&lag, errors.Is(ctx.Err(), context.Canceled))
	}
	return nil, waitProblem(err, want.token, a.cfg.Tokens)
}

// waitProblem converts the error of an unknown token to a problem. It returns other errors unchanged.
func waitProblem(err error, token eventstore.Token, tokens Tokens) error {
	history, ok := errors.AsType[*eventstore.HistoryError](err)
	if !ok {
		return err
	}
	if tokens.Epoch != uuid.Nil && token.Epoch() == tokens.Epoch {
		return &Problem{Kind: kindBeyondLog, Field: TokenHeader, Detail: history.Reason, Remedy: history.Remedy}
	}
	return otherHistoryProblem()
}

func staleProblem(lag *Lag, interrupted bool) *Problem {
	p := &Problem{Kind: kindStale, Detail: "the data is out of date; your write is stored", RetryAfter: time.Second}
	if lag.Behind > 0 {
		p.Detail = "the data is at most " + strconv.FormatInt(lag.Behind, 10) + " events behind; your write is stored"
	}
	if lag.Behind >= 0 {
		p.Extensions = map[string]any{"want": lag.Want, "have": lag.Have, "behind": lag.Behind, "working": lag.Working}
	}
	switch {
	case interrupted:
		p.Detail += "; the server is shutting down"
	case !lag.Working:
		p.Detail += "; no process is updating the data"
		p.RetryAfter = 5 * time.Second
	}
	return p
}
