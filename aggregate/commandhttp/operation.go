package commandhttp

import (
	"context"
	"encoding/json"
	"errors"
	"mime"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/base/sentinel"
)

const eventStreamType = "text/event-stream"

func revisionETag(op bus.Operation) string { return `"r` + strconv.FormatInt(op.Revision, 10) + `"` }

// serveOperation serves GET /operations/{id}. It returns the current state, waits for the operation to finish, or
// streams its changes, as the client requests.
func (a *API) serveOperation(req *request, w http.ResponseWriter) error {
	r := req.r
	match, noneMatch, err := parseConditions(r.Header)
	if err != nil {
		return err
	}
	id, err := uuid.Parse(r.PathValue("id"))
	if err != nil || id.String() != r.PathValue("id") {
		return &bus.NoOperationError{Scope: req.caller.scope()}
	}
	op, err := a.cfg.Operations.Operation(r.Context(), req.caller.scope(), id)
	if err != nil {
		return err
	}
	req.takeTokens()
	w.Header().Set("Vary", "Accept, Prefer")
	mediaType, ok := negotiate(r.Header)
	switch {
	case !ok:
		return &Problem{Kind: kindNotAcceptable, Field: "Accept", Value: Shorten(r.Header.Get("Accept")), Remedy: "accept application/json or " + eventStreamType}
	case mediaType == eventStreamType:
		req.release(nil)
		return a.serveEventStream(w, req, op)
	}
	var applied appliedPreferences
	if prefer := parsePreferences(r.Header); prefer.hasWait && !op.Finished() {
		wait := min(prefer.wait, a.cfg.MaxPatience)
		req.release(errUnmeasured)
		applied.addWait(wait)
		op = a.awaitOperation(r.Context(), op, wait)
	}
	applied.write(w.Header())
	req.writeToken(w.Header(), op.Token)
	op = req.withNextToken(op)
	return writeConditional(w, match, noneMatch, revisionETag(op), func() error { return WriteJSON(w, http.StatusOK, a.describeOperation(op)) })
}

// awaitOperation waits until op finishes or the timeout passes, and returns its latest known state. It ignores errors,
// because the client can poll again.
func (a *API) awaitOperation(ctx context.Context, op bus.Operation, timeout time.Duration) bus.Operation {
	_ = a.runWait(ctx, func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		for latest, err := range a.cfg.Operations.Watch(ctx, op.Scope, op.ID) {
			if err != nil {
				return err
			}
			if op = latest; op.Finished() {
				break
			}
		}
		return nil
	})
	return op
}

// operationProblem returns the problem of an operation that did not succeed. It matches the problem that a synchronous
// request would have received.
func (a *API) operationProblem(op bus.Operation) *Problem {
	switch op.State {
	case bus.OperationExpired:
		return &Problem{Kind: kindExpired}
	case bus.OperationRefused:
		switch op.Code {
		case "version":
			return &Problem{Kind: kindPrecondition, Field: "If-Match"}
		case "forbidden":
			return &Problem{Kind: kindForbidden}
		case "stream_deleted":
			return &Problem{Kind: kindDeleted}
		case "stream_closed":
			return &Problem{Kind: kindClosed}
		}
		if a.cfg.ExplainRefusal != nil {
			if p := a.cfg.ExplainRefusal(op.Code, op.Reason); p != nil {
				return p.withRule(op.Code)
			}
		}
		if t, ok := a.cfg.Problems.find(nil, op.Code); ok {
			return t.newProblem(op.Reason)
		}
		switch op.Code {
		case sentinel.CodeExists:
			return &Problem{Kind: kindExists}
		case sentinel.CodeTaken:
			return &Problem{Kind: kindTaken, Detail: op.Reason}
		}
		return (&Problem{Kind: kindRule, Detail: op.Reason}).withRule(op.Code)
	}
	switch op.Code {
	case "reused_key":
		return &Problem{Kind: kindKeyUsed, Field: KeyHeader}
	case "invalid":
		return validationProblem(op.Reason)
	}
	// Omit op.Reason: it is the text of an internal error, which the dispatcher has logged.
	return &Problem{Kind: kindFault, Err: errors.New("commandhttp: operation " + op.ID.String() + " failed: " + op.Code)}
}

func isJSON(op bus.Operation) bool {
	mediaType, _, err := mime.ParseMediaType(op.ContentType)
	return err == nil && mediaType == "application/json" && json.Valid(op.Result)
}

type operationJSON struct {
	ID       uuid.UUID          `json:"id"`
	State    bus.OperationState `json:"state"`
	Progress float64            `json:"progress"`
	Note     string             `json:"note,omitempty"`
	Result   json.RawMessage    `json:"result,omitempty"`
	Problem  *Problem           `json:"problem,omitempty"`
	Token    string             `json:"token,omitempty"`
	ETag     string             `json:"etag,omitempty"`
	Accepted time.Time          `json:"accepted"`
	Started  time.Time          `json:"started,omitzero"`
	Changed  time.Time          `json:"changed,omitzero"`
	Finished time.Time          `json:"finished,omitzero"`
	Deadline time.Time          `json:"deadline,omitzero"`
	Links    operationLinks     `json:"links"`
}

type operationLinks struct {
	Self string `json:"self"`
}

func (a *API) describeOperation(op bus.Operation) operationJSON {
	out := operationJSON{
		ID: op.ID, State: op.State, Progress: min(max(op.Progress, 0), 1), Note: op.Note, Token: op.Token.String(), ETag: ETag(op.Version),
		Accepted: op.AcceptedAt.UTC(), Started: op.StartedAt.UTC(), Changed: op.ChangedAt.UTC(), Finished: op.FinishedAt.UTC(),
		Deadline: op.Deadline.UTC(), Links: operationLinks{Self: a.operationPath(op.ID.String())},
	}
	switch {
	case !op.Finished():
	case op.State != bus.OperationDone:
		out.Problem = a.cfg.Problems.complete(a.operationProblem(op))
	case isJSON(op):
		out.Result = op.Result
	}
	return out
}

func (a *API) operationPath(id string) string { return a.cfg.Prefix + "/operations/" + id }

// streamLimiter limits the number of open event streams, in total and per scope.
type streamLimiter struct {
	mu          sync.Mutex
	maxTotal    int
	maxPerScope int
	total       int
	byScope     map[string]int // holds only scopes with an open stream
}

func (l *streamLimiter) acquire(scope string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.total >= l.maxTotal || l.byScope[scope] >= l.maxPerScope {
		return false
	}
	l.total++
	l.byScope[scope]++
	return true
}

func (l *streamLimiter) release(scope string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.total--
	if l.byScope[scope]--; l.byScope[scope] == 0 {
		delete(l.byScope, scope)
	}
}

// serveEventStream sends each change of an operation as a server-sent event, until the operation finishes.
func (a *API) serveEventStream(w http.ResponseWriter, req *request, op bus.Operation) error {
	lastRevision, err := strconv.ParseInt(strings.TrimSpace(req.r.Header.Get("Last-Event-ID")), 10, 64)
	if err != nil {
		lastRevision = 0 // a missing or invalid ID starts the stream at the current state
	}
	if op.Finished() && lastRevision >= op.Revision {
		w.WriteHeader(http.StatusNoContent) // tells a browser to stop reconnecting
		return nil
	}
	scope := tenancy.Prefix(req.caller.Tenant, req.caller.scope())
	if !a.streams.acquire(scope) {
		return &Problem{Kind: kindWatchers, RetryAfter: 5 * time.Second}
	}
	defer a.streams.release(scope)
	ctx, cancel := context.WithCancel(req.r.Context())
	defer cancel()
	defer context.AfterFunc(a.closing, cancel)()

	h := w.Header()
	h.Set("Content-Type", eventStreamType)
	h.Set("X-Accel-Buffering", "no") // disables buffering in proxies
	if req.r.ProtoMajor == 1 {
		h.Set("Connection", "close") // otherwise the stream's deadlines would apply to the next request
	}
	out := eventWriter{w: w, control: http.NewResponseController(w), timeout: a.cfg.WriteTime}
	w.WriteHeader(http.StatusOK)
	if req.r.Method == http.MethodHead || out.write("retry: 2000\n\n") != nil {
		return nil
	}
	changes, watchErr := a.watch(ctx, op)
	heartbeat := time.NewTicker(a.cfg.Heartbeat)
	defer heartbeat.Stop()
	defer func() { // stop the watching goroutine and wait for it
		cancel()
		for range changes {
		}
	}()
	for {
		select {
		case <-heartbeat.C:
			if out.write(": keep-alive\n\n") != nil {
				return nil
			}
		case next, more := <-changes:
			if !more {
				if err := watchErr(); err != nil && ctx.Err() == nil {
					a.cfg.Logger.Error("watching an operation failed; its event stream was closed", "route", req.r.Pattern, "error", err.Error())
				}
				return nil // the client will reconnect
			}
			if next.Revision <= lastRevision {
				continue
			}
			lastRevision = next.Revision
			if out.writeEvent(lastRevision, string(next.State), a.describeOperation(req.withNextToken(next))) != nil || next.Finished() {
				return nil
			}
		}
	}
}

// watch sends the changes of an operation from a new goroutine, which stops when ctx ends. After the channel is closed,
// watchErr returns the error that stopped it, if any. A panic becomes such an error.
func (a *API) watch(ctx context.Context, op bus.Operation) (changes <-chan bus.Operation, watchErr func() error) {
	out := make(chan bus.Operation)
	var failure error
	go func() {
		defer close(out)
		defer func() {
			if recover() != nil {
				failure = errors.New("commandhttp: watching an operation panicked")
			}
		}()
		for next, err := range a.cfg.Operations.Watch(ctx, op.Scope, op.ID) {
			if err != nil {
				failure = err
				return
			}
			select {
			case out <- next:
			case <-ctx.Done():
				return
			}
		}
	}()
	return out, func() error { return failure }
}

// eventWriter writes server-sent events to a client that may have disconnected or stopped reading.
type eventWriter struct {
	w       http.ResponseWriter
	control *http.ResponseController
	timeout time.Duration
}

func (e eventWriter) writeEvent(id int64, name string, body any) error {
	data, err := json.Marshal(body)
	if err != nil {
		return err
	}
	return e.write("id: " + strconv.FormatInt(id, 10) + "\nevent: " + name + "\ndata: " + string(data) + "\n\n")
}

// write sends and flushes text, with a deadline if the ResponseWriter supports one. It clears the deadline afterwards,
// because HTTP/2 resets a stream whose deadline passes even while the stream is idle.
func (e eventWriter) write(text string) error {
	_ = e.control.SetWriteDeadline(time.Now().Add(e.timeout))
	if _, err := e.w.Write([]byte(text)); err != nil {
		return err
	}
	if err := e.control.Flush(); err != nil && !errors.Is(err, http.ErrNotSupported) {
		return err
	}
	_ = e.control.SetWriteDeadline(time.Time{})
	return nil
}
