package commandhttp

import (
	"net/http"
	"strconv"
	"strings"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/aggregate/admission"
	"github.com/daybook-go/daybook/aggregate/bus"
)

const (
	eventStreamType = "text/event-stream"
	operationRemedy = "use the Location header of the 202 response; finished operations are deleted after some time"
)

func revisionETag(op bus.Operation) string { return `"r` + strconv.FormatInt(op.Revision, 10) + `"` }

// serveOperation serves GET /operations/{id}. It returns the current state, waits for the operation to finish, or
// streams its changes, as the client requests.
func (a *API) serveOperation(w http.ResponseWriter, r *http.Request) (err error) {
	req, err := a.begin(r, admission.Normal, false)
	if err != nil {
		return err
	}
	defer func() { req.release(err) }()
	match, err := parseTags(r.Header, "If-Match")
	if err != nil {
		return err
	}
	noneMatch, err := parseTags(r.Header, "If-None-Match")
	if err != nil {
		return err
	}
	id, err := uuid.Parse(r.PathValue("id"))
	if err != nil || id.String() != r.PathValue("id") {
		return &bus.NoOperationError{Scope: req.caller.scope()}
	}
	op, err := a.cfg.Operations.Operation(req.r.Context(), req.caller.scope(), id)
	if err != nil {
		return err
	}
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
		req.unmeasured = true
		req.release(nil)
		applied.addWait(wait)
		op = a.awaitOperation(req.r.Context(), op, wait)
	}
	applied.write(w.Header())
	if !op.Token.IsZero() {
		w.Header().Set(TokenHeader, op.Token.String())
	}
	return writeConditional(w, match, noneMatch, revisionETag(op), func() error { return writeJSON(w, http.StatusOK, a.describeOperation(op)) })
}

// writeConditional evaluates the preconditions of a read (RFC 9110, section 13.2.2), and calls write if they pass.
func writeConditional(w http.ResponseWriter, match, noneMatch tagList, tag string, write func() error) error {
	if tag != "" {
		w.Header().Set("ETag", tag)
		w.Header().Set("Cache-Control", "private, no-cache")
	}
	switch {
	case match.present && !match.matches(tag, false):
		return &Problem{Kind: kindPrecondition, Field: "If-Match", Remedy: "send the request without If-Match"}
	case noneMatch.present && noneMatch.matches(tag, true):
		w.WriteHeader(http.StatusNotModified)
		return nil
	}
	return write()
}

// negotiate chooses a media type from the Accept header: eventStreamType, or "" for JSON. It reports false if the
// client accepts neither.
func negotiate(h http.Header) (mediaType string, ok bool) {
	values := h.Values("Accept")
	if len(values) == 0 {
		return "", true
	}
	asJSON, asStream := quality(values, "application", "json"), quality(values, "text", "event-stream")
	switch {
	case asStream > asJSON, asStream > 0 && asStream == asJSON && mentions(values, eventStreamType):
		return eventStreamType, true
	}
	return "", asJSON > 0
}

// mentions reports whether the header values name a media type explicitly, without a wildcard.
func mentions(values []string, kind string) bool {
	return strings.Contains(strings.ToLower(strings.Join(values, ",")), kind)
}

// quality returns the q value of a media type in an Accept header, scaled to 0 to 1000. The most specific range
// applies.
func quality(values []string, kind, sub string) int {
	best, highest := 0, 0
	for part := range strings.SplitSeq(strings.ToLower(strings.Join(values, ",")), ",") {
		media, params, _ := strings.Cut(part, ";")
		specificity := 0
		switch strings.TrimSpace(media) {
		case kind + "/" + sub:
			specificity = 3
		case kind + "/*":
			specificity = 2
		case "*/*":
			specificity = 1
		}
		if specificity <= highest {
			continue
		}
		highest, best = specificity, 1000
		for p := range strings.SplitSeq(params, ";") {
			name, text, _ := strings.Cut(p, "=")
			if q, err := strconv.ParseFloat(strings.TrimSpace(text), 64); err == nil && strings.TrimSpace(name) == "q" && q >= 0 && q <= 1 {
				best = int(q * 1000)
			}
		}
	}
	return best
}
