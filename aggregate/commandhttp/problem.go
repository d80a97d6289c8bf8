package commandhttp

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"
)

// Problem is an error response in the format of RFC 9457. It implements error, so handlers and endpoint functions can
// return it. Empty fields are filled in from the [ProblemType] that Kind names.
//
// The client sees every field except Err. Do not modify a Problem after returning it.
type Problem struct {
	// Kind is the name of a type in the registry. The default is "rule".
	Kind string
	// Type is the URI of the problem type, Title is its summary, and Status is the HTTP status. Their defaults come
	// from Kind.
	Type, Title string
	Status      int
	// Detail describes this occurrence of the problem, and Instance is a URI that identifies it.
	Detail, Instance string
	// Field and Value identify the invalid input. Rule names the rule that it broke; for a refusal, the default is the
	// code given to aggregate.Refuses. Remedy tells the client how to proceed.
	Field, Value, Rule, Remedy string
	// Extensions are additional members of the JSON object. Names that collide with the standard members are ignored.
	Extensions map[string]any
	// RetryAfter, if positive, is sent as the Retry-After header, rounded up to whole seconds.
	RetryAfter time.Duration
	// Header holds additional response headers.
	Header http.Header
	// Err is the cause. It is logged if the status is 5xx, and is never sent to the client.
	Err error
}

// Error returns the title and the detail.
func (p *Problem) Error() string {
	text := cmp.Or(p.Title, p.Kind)
	if p.Detail != "" {
		text += ": " + p.Detail
	}
	return "commandhttp: " + text
}

// Unwrap returns the cause.
func (p *Problem) Unwrap() error { return p.Err }

// MarshalJSON encodes the standard members in the order of RFC 9457, followed by the extensions sorted by name.
func (p *Problem) MarshalJSON() ([]byte, error) {
	out, err := json.Marshal(struct {
		Type     string `json:"type"`
		Title    string `json:"title"`
		Status   int    `json:"status"`
		Detail   string `json:"detail,omitempty"`
		Instance string `json:"instance,omitempty"`
		Field    string `json:"field,omitempty"`
		Value    string `json:"value,omitempty"`
		Rule     string `json:"rule,omitempty"`
		Remedy   string `json:"remedy,omitempty"`
	}{p.Type, p.Title, p.Status, p.Detail, p.Instance, p.Field, p.Value, p.Rule, p.Remedy})
	if err != nil || len(p.Extensions) == 0 {
		return out, err
	}
	standard := []string{"type", "title", "status", "detail", "instance", "field", "value", "rule", "remedy"}
	out = out[:len(out)-1]
	for _, name := range slices.Sorted(maps.Keys(p.Extensions)) {
		if slices.Contains(standard, name) {
			continue
		}
		value, err := json.Marshal(map[string]any{name: p.Extensions[name]})
		if err != nil {
			return nil, fmt.Errorf("commandhttp: encode problem extension %q: %w", name, err)
		}
		out = append(append(out, ','), value[1:len(value)-1]...)
	}
	return append(out, '}'), nil
}

// Shorten makes untrusted text safe to include in a [Problem]. It truncates the text to 60 bytes, and escapes
// unprintable characters as Go does. It leaves quotes to the JSON encoder.
func Shorten(text string) string {
	const limit = 60
	ellipsis := ""
	if len(text) > limit {
		text, ellipsis = strings.ToValidUTF8(text[:limit], ""), "…"
	}
	var out strings.Builder
	for i, r := range text {
		switch _, size := utf8.DecodeRuneInString(text[i:]); {
		case r == utf8.RuneError && size == 1:
			fmt.Fprintf(&out, `\x%02x`, text[i])
		case strconv.IsPrint(r):
			out.WriteRune(r)
		default:
			quoted := strconv.QuoteRune(r)
			out.WriteString(quoted[1 : len(quoted)-1])
		}
	}
	return out.String() + ellipsis
}

// The names of the built-in problem types. Clients depend on them.
const (
	kindSyntax               = "syntax"
	kindKeyMissing           = "key-missing"
	kindUnauthenticated      = "caller"
	kindForbidden            = "forbidden"
	kindNotFound             = "not-found"
	kindMethod               = "method"
	kindNotAcceptable        = "not-acceptable"
	kindInProgress           = "in-progress"
	kindExists               = "exists"
	kindTaken                = "value-taken"
	kindClosed               = "closed"
	kindDeleted              = "deleted"
	kindBeyondLog            = "beyond-log"
	kindOtherHistory         = "other-history"
	kindPrecondition         = "precondition"
	kindTooLarge             = "too-large"
	kindMediaType            = "media-type"
	kindRule                 = "rule"
	kindKeyUsed              = "key-used"
	kindPreconditionRequired = "precondition-required"
	kindOverShare            = "share"
	kindFault                = "fault"
	kindOverloaded           = "overloaded"
	kindBusy                 = "busy"
	kindTimeout              = "timeout"
	kindUnconfirmed          = "unconfirmed"
	kindExpired              = "expired"
	kindStale                = "stale"
	kindStopped              = "stopped"
	kindBlocked              = "set-aside"
	kindUnavailable          = "unavailable"
	kindWatchers             = "watchers"
)

// builtinTypes returns the problem types of every API, ordered by status.
func builtinTypes() []ProblemType {
	const sameKey = "retry the request with the same Idempotency-Key; it takes effect only once"
	return []ProblemType{
		{Name: kindSyntax, Status: http.StatusBadRequest, Title: "The request is malformed", Remedy: "see field and detail"},
		{
			Name: kindKeyMissing, Status: http.StatusBadRequest, Title: "The request has no Idempotency-Key",
			Remedy: `add a unique key, such as Idempotency-Key: "8e03978e-40d5-43dd-bc93-6894a57f9324", and reuse it for retries`,
		},
		{Name: kindUnauthenticated, Status: http.StatusUnauthorized, Title: "Authentication is required", Remedy: "send valid credentials"},
		{Name: kindForbidden, Status: http.StatusForbidden, Title: "Permission denied", Remedy: "ask an administrator for access"},
		{Name: kindNotFound, Status: http.StatusNotFound, Title: "The resource was not found", Remedy: "check the path"},
		{Name: kindMethod, Status: http.StatusMethodNotAllowed, Title: "The method is not allowed"},
		{Name: kindNotAcceptable, Status: http.StatusNotAcceptable, Title: "The requested media type is not available", Remedy: "accept application/json"},
		{
			Name: kindInProgress, Status: http.StatusConflict, Title: "A request with this Idempotency-Key is still running",
			Remedy: "retry shortly with the same key to get the response to that request",
		},
		{Name: kindExists, Status: http.StatusConflict, Title: "The resource already exists", Remedy: "read the existing resource"},
		{Name: kindTaken, Status: http.StatusConflict, Title: "A unique value is already in use", Remedy: "send another value, with a new Idempotency-Key"},
		{Name: kindClosed, Status: http.StatusConflict, Title: "The resource is closed to further changes", Remedy: "use another resource"},
		{Name: kindDeleted, Status: http.StatusGone, Title: "The resource was deleted", Remedy: "use another resource"},
		{
			Name: kindBeyondLog, Status: http.StatusConflict, Title: "The Consistency-Token refers to an unknown write",
			Remedy: "drop the token and contact the operator; the write may have been lost",
		},
		{
			Name: kindOtherHistory, Status: http.StatusGone, Title: "The Consistency-Token is no longer valid",
			Remedy: "drop the token, and read the data again to check that your write is still there",
		},
		{
			Name: kindPrecondition, Status: http.StatusPreconditionFailed, Title: "The resource has changed since it was read",
			Remedy: "read the resource again; if the request still applies, send it with the new ETag and a new Idempotency-Key",
		},
		{Name: kindTooLarge, Status: http.StatusRequestEntityTooLarge, Title: "The body is too large", Remedy: "send a smaller body"},
		{
			Name: kindMediaType, Status: http.StatusUnsupportedMediaType, Title: "The body is not JSON",
			Remedy: "send uncompressed application/json in UTF-8",
		},
		{Name: kindRule, Status: http.StatusUnprocessableEntity, Title: "The request breaks a rule", Remedy: "see detail"},
		{
			Name: kindKeyUsed, Status: http.StatusUnprocessableEntity, Title: "The Idempotency-Key was used for a different request",
			Remedy: "the first request with this key may have taken effect; check its result, and use a new key only for a different request",
		},
		{
			Name: kindPreconditionRequired, Status: http.StatusPreconditionRequired, Title: "The request needs an If-Match header",
			Remedy: "read the resource, and send its ETag as If-Match",
		},
		{
			Name: kindOverShare, Status: http.StatusTooManyRequests, Title: "Too many concurrent requests from this tenant",
			Remedy: "the request was not executed; retry it after Retry-After, and send fewer requests at once",
		},
		{Name: kindFault, Status: http.StatusInternalServerError, Title: "Internal server error", Remedy: "report the time of the request to the operator"},
		{
			Name: kindOverloaded, Status: http.StatusServiceUnavailable, Title: "The server is overloaded",
			Remedy: "the request was not executed; retry it after Retry-After",
		},
		{Name: kindBusy, Status: http.StatusServiceUnavailable, Title: "The resource is busy with other requests", Remedy: sameKey},
		{Name: kindTimeout, Status: http.StatusServiceUnavailable, Title: "The request timed out", Remedy: sameKey},
		{Name: kindUnconfirmed, Status: http.StatusServiceUnavailable, Title: "The write may or may not have been stored", Remedy: sameKey},
		{ // not 504, because no gateway timed out
			Name: kindExpired, Status: http.StatusServiceUnavailable, Title: "The request expired before it could be executed",
			Remedy: "the request will never be executed with this key; send it with a new Idempotency-Key",
		},
		{
			Name: kindStale, Status: http.StatusServiceUnavailable, Title: "The data does not include your write yet",
			Remedy: "retry with the same token, or send Prefer: handling=lenient to accept stale data; do not repeat the write",
		},
		{
			Name: kindStopped, Status: http.StatusServiceUnavailable, Title: "The data is not being updated",
			Remedy: "your write is stored; read without the token to get older data, and contact the operator",
		},
		{
			Name: kindBlocked, Status: http.StatusServiceUnavailable, Title: "A failed update is blocking the data",
			Remedy: "your write is stored, so do not repeat it; retry later, or send Prefer: handling=lenient to accept stale data",
		},
		{Name: kindUnavailable, Status: http.StatusServiceUnavailable, Title: "The service is temporarily unavailable", Remedy: sameKey},
		{
			Name: kindWatchers, Status: http.StatusServiceUnavailable, Title: "Too many event streams are open",
			Remedy: "poll the operation without Accept: text/event-stream",
		},
	}
}
