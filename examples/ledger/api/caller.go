package api

import (
	"net/http"
	"strings"

	"github.com/daybook-go/daybook/aggregate/admission"
	"github.com/daybook-go/daybook/aggregate/commandhttp"
)

const (
	// CallerHeader identifies the caller. A reverse proxy must set it, and remove any value that the client sent.
	CallerHeader = "X-Caller"
	// PriorityHeader carries a request's urgency, as defined in RFC 9218.
	PriorityHeader = "Priority"

	anonymous      = "anonymous"
	maxCallerBytes = 100
)

// callerOf identifies the caller of r. Idempotency keys, operations and queue shares are scoped by caller.
func callerOf(r *http.Request) (commandhttp.Caller, error) {
	name := strings.TrimSpace(r.Header.Get(CallerHeader))
	if len(name) > maxCallerBytes || strings.ContainsFunc(name, func(c rune) bool { return c < '!' || c > '~' }) {
		return commandhttp.Caller{}, &commandhttp.Problem{
			Kind: "syntax", Field: CallerHeader, Value: commandhttp.Shorten(name), Detail: "it is not a valid caller name",
			Remedy: "send 1 to 100 visible ASCII characters without spaces, or omit the header",
		}
	}
	class := classOf(r.Header.Values(PriorityHeader))
	if name == "" {
		name = anonymous
		if class == admission.Critical {
			class = admission.Normal // only identified callers may be critical
		}
	}
	return commandhttp.Caller{Tenant: name, Actor: name, Scope: name, Class: class}, nil
}

// classOf maps an RFC 9218 urgency (0 to 7, default 3) to an admission class: 0 and 1 are critical, 5 to 7 are bulk. It
// ignores invalid values, as the RFC requires.
func classOf(values []string) admission.Class {
	urgency := byte('3')
	for _, part := range strings.Split(strings.Join(values, ","), ",") {
		part, _, _ = strings.Cut(part, ";")
		if value, ok := strings.CutPrefix(strings.TrimSpace(part), "u="); ok && len(value) == 1 && value[0] >= '0' && value[0] <= '7' {
			urgency = value[0] // the last value wins, as in any RFC 9651 dictionary
		}
	}
	switch {
	case urgency <= '1':
		return admission.Critical
	case urgency >= '5':
		return admission.Bulk
	}
	return admission.Normal
}
