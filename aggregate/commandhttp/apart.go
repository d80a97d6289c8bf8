package commandhttp

import (
	"context"
	"encoding/json"
	"errors"
	"mime"
	"net/http"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/aggregate/bus"
)

func (a *API) operationPath(id string) string { return a.cfg.Prefix + "/operations/" + id }

// enqueue queues the command and responds with 202 and the URL of its operation. If the client asked to wait and the
// command finishes in time, it responds with the command's result instead.
func (e Endpoint[C]) enqueue(req *request, w http.ResponseWriter, headers commandHeaders, c C, opts []bus.SendOption) error {
	// Reject an invalid command now, as a synchronous request would.
	if err := validate(&c); err != nil {
		return &bus.InvalidCommandError{Err: err}
	}
	if len(headers.versions) == 1 {
		opts = append(opts, bus.IfVersion(headers.versions[0]))
	}
	if e.Within > 0 {
		opts = append(opts, bus.WithDeadline(time.Now().Add(e.Within)))
	}
	// The command may wait in the queue, so it must not inherit the request's deadline.
	prepared, err := req.api.cfg.Bus.Prepare(context.WithoutCancel(req.r.Context()), c, opts...)
	if err != nil {
		return err
	}
	ctx, cancel := req.api.workContext(req.r.Context())
	defer cancel()
	id, err := req.api.cfg.Operations.Enqueue(ctx, prepared)
	if err != nil {
		return err
	}
	op, err := req.api.cfg.Operations.Operation(ctx, req.caller.scope(), id)
	if err != nil {
		return err
	}
	req.release(nil) // the rest is waiting, which needs no slot
	headers.applied.add("respond-async")
	if headers.prefer.hasWait {
		headers.applied.addWait(headers.consistency.timeout)
		if headers.consistency.timeout > 0 && !op.Finished() {
			op = req.api.awaitOperation(req.r.Context(), op, headers.consistency.timeout)
		}
	}
	h := w.Header()
	headers.applied.write(h)
	if headers.prefer.hasWait && op.Finished() {
		return e.writeOperationResult(req, w, c, op)
	}
	h.Set("Location", req.api.operationPath(id.String()))
	h.Set("ETag", revisionETag(op))
	return WriteJSON(w, http.StatusAccepted, req.api.describeOperation(op))
}

// validate calls the command's Validate method, if its type or pointer type has one, as [bus.Validate] does.
func validate[C any](c *C) error {
	if v, ok := any(c).(interface{ Validate() error }); ok {
		return v.Validate()
	}
	return nil
}

// writeOperationResult responds as if the command of a finished operation had run synchronously.
func (e Endpoint[C]) writeOperationResult(req *request, w http.ResponseWriter, c C, op bus.Operation) error {
	if op.State != bus.OperationDone {
		return req.api.operationProblem(op)
	}
	reply := bus.Reply{Stream: op.Stream, Version: op.Version, Token: op.Token}
	switch {
	case len(op.Result) == 0:
	case e.Result != nil:
		result, err := e.Result(op.ContentType, op.Result)
		if err != nil {
			return err
		}
		reply.Result = result
	case isJSON(op):
		reply.Result = json.RawMessage(op.Result)
	}
	return e.writeReply(req, w, c, reply)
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
		case "stream_closed":
			return &Problem{Kind: kindClosed}
		}
		if a.cfg.ExplainRefusal != nil {
			if p := a.cfg.ExplainRefusal(op.Code, op.Reason); p != nil {
				return p
			}
		}
		if t, ok := a.cfg.Problems.find(nil, op.Code); ok {
			return t.newProblem(op.Reason)
		}
		return &Problem{Kind: kindRule, Detail: op.Reason}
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

// validationProblem returns the problem of a command whose Validate method failed. The client sees the reason.
func validationProblem(reason string) *Problem {
	p := &Problem{Kind: kindRule, Title: "The request is not valid", Detail: reason, Remedy: "see detail"}
	if reason == "" {
		p.Remedy = "check the fields of the request"
	}
	return p
}

func isJSON(op bus.Operation) bool {
	mediaType, _, err := mime.ParseMediaType(op.ContentType)
	return err == nil && mediaType == "application/json" && json.Valid(op.Result)
}

// operationJSON is the JSON representation of an operation.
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
