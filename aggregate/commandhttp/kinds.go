package commandhttp

import "net/http"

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
	kindClosed               = "closed"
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
		{Name: kindClosed, Status: http.StatusConflict, Title: "The resource is closed to further changes", Remedy: "use another resource"},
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
			Remedy: "send this request with a new key",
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
		{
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
