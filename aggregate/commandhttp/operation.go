package commandhttp

import (
	"net/http"
	"strconv"
	"strings"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/aggregate/bus"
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
	if !op.Token.IsZero() {
		w.Header().Set(TokenHeader, op.Token.String())
	}
	return writeConditional(w, match, noneMatch, revisionETag(op), func() error { return WriteJSON(w, http.StatusOK, a.describeOperation(op)) })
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
	accept := strings.ToLower(strings.Join(values, ","))
	asJSON, asStream := quality(accept, "application", "json"), quality(accept, "text", "event-stream")
	// In a tie, the event stream wins only if the client named it without a wildcard.
	if asStream > asJSON || asStream > 0 && asStream == asJSON && strings.Contains(accept, eventStreamType) {
		return eventStreamType, true
	}
	return "", asJSON > 0
}

// quality returns the q value of a media type in a lowercase Accept header, in thousandths. The most specific range wins.
func quality(accept, mainType, subtype string) int {
	best, highest := 0, 0
	for part := range strings.SplitSeq(accept, ",") {
		media, params, _ := strings.Cut(part, ";")
		specificity := 0
		switch strings.TrimSpace(media) {
		case mainType + "/" + subtype:
			specificity = 3
		case mainType + "/*":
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
