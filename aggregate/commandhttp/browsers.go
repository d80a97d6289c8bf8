package commandhttp

import (
	"net/http"
	"slices"
)

// exposedHeaders lists the headers of the protocol that a browser hides from a page on another origin by default.
const exposedHeaders = TokenHeader + ", " + LagHeader + ", " + ReplayedHeader +
	", ETag, Location, Retry-After, Preference-Applied, WWW-Authenticate, Allow"

// setProtocolHeaders sets the headers of every response to r. No cache may store it, unless the handler says otherwise. A
// page may read its headers, if the application's CORS middleware admits its origin.
func setProtocolHeaders(h http.Header, r *http.Request) {
	const expose = "Access-Control-Expose-Headers"
	if h.Get("Cache-Control") == "" {
		h.Set("Cache-Control", "no-store")
	}
	if r.Header.Get("Origin") != "" && !slices.Contains(h[expose], exposedHeaders) {
		h.Add(expose, exposedHeaders)
	}
}
