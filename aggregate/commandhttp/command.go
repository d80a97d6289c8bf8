package commandhttp

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"reflect"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/admission"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/app/instrument"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/covered"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/command/validation"
)

// Precondition says how a command endpoint treats the headers If-Match and If-None-Match.
//
// If-Match: "v7" requires the stream to be at version 7. A list requires one of its versions, and * requires the stream
// to exist. If-None-Match: * requires that it does not exist. A failed precondition gets 412. A duplicate request
// gets its first response, without another check.
//
// The weak tag W/"v7" matches too, which departs from RFC 9110. A compressing proxy weakens the tags that it passes on,
// and the tag names a version, whatever the encoding.
type Precondition int

const (
	// Unversioned rejects a request that has a precondition with 412, instead of ignoring the precondition. Use it for
	// commands without a single version, such as those that change several streams.
	Unversioned Precondition = iota
	// Optional enforces a precondition if the request has one. Repository.Handle checks it, and so does Transact for
	// the aggregate to which the command is addressed. Any other handler must compare the Expected field of
	// [bus.CommandFrom] itself, and return an [*aggregate.VersionError].
	Optional
	// Required is like Optional, but rejects a request without a precondition with 428.
	Required
)

// KeyRule says whether requests need an Idempotency-Key.
type KeyRule int

const (
	// KeyRequired rejects a request without a key with 400.
	KeyRequired KeyRule = iota
	// KeyOptional accepts a request without a key, and executes it every time it is received.
	KeyOptional
)

// Endpoint configures the route of a command. The bus must have a handler for the command type C. The zero value
// decodes C from a JSON body, and responds with 200 and the handler's result, or with 204 if there is no result.
//
// Its functions must be safe for concurrent use. Their errors become responses in the same way as a command's errors;
// see [Problems].
type Endpoint[C any] struct {
	// Class is the priority of the requests under overload.
	Class admission.Class
	// Key says whether requests need an Idempotency-Key. By default they do.
	Key KeyRule
	// IfMatch says whether requests may or must have a precondition. By default they may not.
	IfMatch Precondition
	// NoBody rejects requests that have a body. Only Fill then sets the command's fields.
	NoBody bool
	// Decode parses the command from the JSON body, which is always valid UTF-8. The default is [DecodeJSON].
	Decode func(body []byte) (C, error)
	// Fill sets the fields that do not come from the body, such as r.PathValue("id"). It must not read the body. These
	// fields are stored with the command, and are compared when an idempotency key is reused.
	//
	// For the server's time or a new ID, tag the field instead; see [bus.TypeOf]. A time.Time that Fill computes from
	// time.Now is not compared. Any other value that differs in a repeated request, such as a random ID, gets 422.
	//
	// Tag a field `json:"-"` to stop the body from setting it. [bus.TypeOf] rejects that tag if [bus.EncodedAs] selects
	// JSON, because the encoding would lose the field.
	Fill func(r *http.Request, c *C) error
	// To returns the ID of the aggregate, such as r.PathValue("id"); see [bus.To]. Commands registered with daybook.Command
	// or [bus.HandleAddressed] need it, unless they have the option [aggregate.NewID].
	To func(r *http.Request, c C) string
	// Status is the status of a successful response. The default is 200, or 204 if the response has no body.
	Status int
	// Location returns the Location header, or "" for none. It must return the same value for a duplicate request.
	Location func(r *http.Request, c C, reply bus.Reply) string
	// Render returns the value to encode as the response body, or nil for no body. It must depend only on the reply, so
	// that a duplicate request gets the same body. The default returns Reply.Result. GET /operations/{id} does not use
	// Render: it shows the handler's result.
	Render func(reply bus.Reply) any
	// Result decodes the stored result of a queued command for Render. By default, Render receives a result of
	// [aggregate.Returns] in its declared type, and another JSON result as a [json.RawMessage]. Other results are dropped.
	Result func(contentType string, data []byte) (any, error)
	// Explain converts the command's error to a problem, or returns nil to use the default. It runs before
	// Config.ExplainRefusal and the registry. For a duplicate of a refused request, err is an
	// [*aggregate.RefusedError], which has only a code and a text. Explain is not called for queued commands. Use
	// Config.ExplainRefusal to give a refusal the same response in all these cases.
	Explain func(err error, c C) *Problem
	// Within is how long a queued command may wait to start before it expires. The default is no limit.
	Within time.Duration
}

// Command adds a route that sends a command of type C. The pattern is an [http.ServeMux] pattern with a method. Command
// panics if the pattern is invalid or conflicts with another, or if the endpoint has IfMatch and its handler needs
// [bus.ChecksVersion].
//
// The response has a [TokenHeader]. Unless the endpoint is [Unversioned], it also has the ETag of the
// changed stream.
//
// A request with Prefer: respond-async gets 202 and Location: /operations/{id} as soon as its command is queued. If it
// also prefers wait=N and the command finishes within N seconds, it gets the normal response instead. A duplicate gets
// the current state of the same operation, without Idempotency-Replayed. The preference is ignored if Config.Operations
// is nil or If-Match lists several versions. Preference-Applied names the preferences that were honoured.
func Command[C any](a *API, pattern string, e Endpoint[C]) {
	if err := inner.Of(a.cfg.Bus).RefuseVersion(reflect.TypeFor[C]()); err != nil && e.IfMatch != Unversioned {
		panic(fmt.Sprintf("commandhttp: %q has IfMatch: %v", pattern, err))
	}
	if e.Decode == nil {
		e.Decode = DecodeJSON[C]
	}
	a.handleAdmitted(pattern, e.Class, e.serve)
}

// commandHeaders holds the parsed headers of a command request, and the preferences honoured so far.
type commandHeaders struct {
	key         string
	versions    expectedVersions
	prefer      preferences
	consistency consistency
	applied     appliedPreferences
}

func (e Endpoint[C]) parseHeaders(req *request) (headers commandHeaders, err error) {
	if headers.key, err = parseKey(req.r.Header); err != nil {
		return headers, err
	}
	if headers.key == "" && e.Key == KeyRequired {
		return headers, &Problem{Kind: kindKeyMissing, Field: KeyHeader}
	}
	if headers.versions, err = parseExpectedVersions(req.r.Header, e.IfMatch); err != nil {
		return headers, err
	}
	headers.prefer = parsePreferences(req.r.Header)
	headers.prefer.lenient = false // a command must not be decided on stale data
	if headers.consistency, err = req.api.parseConsistency(req.r, headers.prefer, req.carried.sent); err != nil {
		return headers, err
	}
	headers.consistency.onUnknown = req.reportDropped
	return headers, checkPath(req.r)
}

func (e Endpoint[C]) serve(req *request, w http.ResponseWriter) error {
	req.takeTokens()
	err := e.execute(req, w)
	if err != nil { // a client may replace its token after every response
		req.writeToken(w.Header(), eventstore.Token{})
	}
	return err
}

func (e Endpoint[C]) execute(req *request, w http.ResponseWriter) error {
	headers, err := e.parseHeaders(req)
	if err != nil {
		return err
	}
	if _, err := req.awaitToken(headers.consistency, req.api.cfg.Wait, new(appliedPreferences)); err != nil {
		return err
	}
	reads := req.passToken(headers.consistency, req.api.cfg.Wait)
	if reads != nil {
		reads.keepsSlot = true
		defer reads.end()
	}
	c, filled, err := e.readCommand(req, w)
	if err != nil {
		return req.unlessNewer(headers.key, err)
	}
	opts := []bus.SendOption{bus.InScope(req.caller.scope()), bus.WithClass(req.class)}
	if e.To != nil {
		opts = append(opts, bus.To(e.To(req.r, c)))
	}
	if headers.key != "" {
		opts = append(opts, bus.WithKey(headers.key))
	}
	// A queued command holds only one expected version, so a list of versions is executed synchronously.
	if headers.prefer.respondAsync && req.api.cfg.Operations != nil && len(headers.versions) < 2 {
		reads.end()
		return e.enqueue(req, w, headers, c, filled, opts)
	}
	ctx, cancel := req.workContext(reads)
	defer cancel()
	ctx = covered.With(ctx, &req.carried.done)
	judge := &clientJudge[C]{api: req.api, endpoint: &e, command: c}
	var reply bus.Reply
	err = filled.send(func(mask bus.SendOption) error {
		return headers.versions.try(func(expected *eventstore.ExpectedVersion) (err error) {
			opts := append(slices.Clip(opts), mask)
			if expected != nil {
				opts = append(opts, bus.IfVersion(*expected))
			}
			reply, err = req.api.cfg.Bus.Send(instrument.WithJudge(ctx, judge), c, opts...)
			return err
		})
	})
	reads.end()
	if err != nil {
		if isReplay(reply, err) {
			w.Header().Set(ReplayedHeader, "true")
		}
		return judge.explainFailure(reply, err)
	}
	return e.writeReply(req, w, c, reply)
}

// isReplay reports whether a command has ended with a stored outcome.
func isReplay(reply bus.Reply, err error) bool {
	return reply.Repeated || isAny(err, aggregate.ErrRefused, aggregate.ErrExpired, aggregate.ErrDuplicate)
}

// handlerError marks the error of a custom handler, which may be a refusal that the program has not declared.
type handlerError struct{ error }

func (e handlerError) Unwrap() error { return e.error }

// readCommand builds the command from the request. Call it after checking the headers, because it reads the body.
func (e Endpoint[C]) readCommand(req *request, w http.ResponseWriter) (c C, filled filledTimes, err error) {
	var body []byte
	if e.NoBody {
		err = req.checkNoBody(w)
	} else if body, err = req.readBody(w); err == nil {
		c, err = e.Decode(body)
	}
	if err == nil && e.Fill != nil {
		filled, err = watchFill(&c, func() error { return e.Fill(req.r, &c) })
	}
	if err != nil {
		return c, filled, err
	}
	if e.Fill != nil { // only Fill can copy the query or a header into the command
		if p := cmp.Or(invalidField(req.r.URL.Query()), invalidField(req.r.Header)); p != nil && checkText(c) != nil {
			return c, filled, p
		}
	}
	return c, filled, checkEscapes(body)
}

// explainError prepares the error of a failed command for [API.toProblem].
func (e Endpoint[C]) explainError(reply bus.Reply, err error, c C) error {
	if e.Explain != nil {
		if p := e.Explain(err, c); p != nil {
			return p.withRule(cmp.Or(reply.Code, refusalCode(err)))
		}
	}
	if reply.Stored || bus.StateOf(reply, err) == bus.OperationRefused && !errors.Is(err, eventstore.ErrInvalid) {
		return refusal{err, reply.Code}
	}
	if isInvalidWrite(err) {
		return invalidWrite{err}
	}
	return err
}

func (e Endpoint[C]) writeReply(req *request, w http.ResponseWriter, c C, reply bus.Reply) error {
	body := reply.Result
	if e.Render != nil {
		body = e.Render(reply)
	}
	var text []byte
	if body != nil {
		var err error
		if text, err = encode(body); err != nil {
			return err
		}
	}
	status := e.Status
	if status == 0 && text == nil {
		status = http.StatusNoContent
	}
	h := w.Header()
	if e.Location != nil {
		if location := e.Location(req.r, c, reply); location != "" {
			h.Set("Location", location)
		}
	}
	if tag := ETag(reply.Version); tag != "" && e.IfMatch != Unversioned {
		h.Set("ETag", tag)
	}
	req.writeToken(h, reply.Token)
	if reply.Repeated {
		h.Set(ReplayedHeader, "true")
	}
	req.release(nil) // a client that reads slowly must not hold a slot
	writeBody(w, cmp.Or(status, http.StatusOK), text)
	return nil
}

// enqueue queues the command and responds with 202 and the URL of its operation. If the client asked to wait and the
// command finishes in time, it responds with the command's result instead.
func (e Endpoint[C]) enqueue(req *request, w http.ResponseWriter, headers commandHeaders, c C, filled filledTimes, opts []bus.SendOption) error {
	// Reject an invalid command now, as a synchronous request would, unless it is a duplicate.
	var invalid error
	if err := validation.Check(&c); err != nil {
		invalid = &bus.InvalidCommandError{Err: err}
		if headers.key == "" {
			return invalid
		}
	}
	if len(headers.versions) == 1 {
		opts = append(opts, bus.IfVersion(headers.versions[0]))
	}
	if e.Within > 0 {
		opts = append(opts, bus.WithDeadline(time.Now().Add(e.Within)))
	}
	ctx, cancel := req.workContext(nil)
	defer cancel()
	var id uuid.UUID
	err := filled.send(func(mask bus.SendOption) error {
		// The command may wait in the queue, so it must not inherit the request's deadline.
		prepared, err := req.api.cfg.Bus.Prepare(context.WithoutCancel(req.r.Context()), c, append(slices.Clip(opts), mask)...)
		if err != nil {
			return cmp.Or(invalid, err)
		}
		id, err = req.api.enqueueUnlessInvalid(ctx, prepared, invalid)
		return err
	})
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
	declared := inner.Of(req.api.cfg.Bus).RouteInfo(op.Type).Result
	// An operation omits a very large result, without which the normal response would be wrong.
	lacksResult := declared != nil && op.State == bus.OperationDone && len(op.Result) == 0
	if headers.prefer.hasWait && op.Finished() && !lacksResult {
		return e.writeOperationResult(req, w, c, op, declared)
	}
	h.Set("Location", req.api.operationPath(id.String()))
	h.Set("ETag", revisionETag(op))
	req.writeToken(h, op.Token)
	return WriteJSON(w, http.StatusAccepted, req.api.describeOperation(req.withNextToken(op)))
}

// writeOperationResult responds as if the command of a finished operation had run synchronously. declared is the type
// of its result, or nil if the command declares none.
func (e Endpoint[C]) writeOperationResult(req *request, w http.ResponseWriter, c C, op bus.Operation, declared reflect.Type) error {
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
	case isJSON(op) && declared != nil && (e.Render != nil || e.Location != nil):
		result := reflect.New(declared)
		if err := json.Unmarshal(op.Result, result.Interface()); err != nil {
			return err
		}
		reply.Result = result.Elem().Interface()
	case isJSON(op):
		reply.Result = json.RawMessage(op.Result)
	}
	return e.writeReply(req, w, c, reply)
}
