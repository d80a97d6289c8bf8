package commandhttp

import (
	"encoding/json"
	"maps"
	"net/http"
	"strconv"
	"time"

	"github.com/daybook-go/daybook/aggregate/admission"
)

// WriteJSON writes body as a JSON response, for use in Plain.Serve. If encoding fails, it writes nothing and returns
// the error.
func WriteJSON(w http.ResponseWriter, status int, body any) error {
	text, err := encode(body)
	if err != nil {
		return err
	}
	writeBody(w, status, text)
	return nil
}

func encode(body any) ([]byte, error) {
	text, err := json.Marshal(body)
	return append(text, '\n'), err
}

// writeBody writes a response with a JSON body, or without a body if text is empty.
func writeBody(w http.ResponseWriter, status int, text []byte) {
	if len(text) == 0 {
		w.WriteHeader(status)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_, _ = w.Write(text) // an error means that the client disconnected
}

// Plain configures a route that writes its own response, such as a health check or a file.
type Plain struct {
	// Class is the priority of the requests under overload. The gate never rejects [admission.Operator].
	Class admission.Class
	// Public skips Config.Caller, so that the route needs no authentication.
	Public bool
	// Serve writes the response. If it returns an error before writing, the error becomes the response, as for an
	// [Endpoint]. Use an [http.ResponseController] to flush or to set deadlines.
	Serve func(w http.ResponseWriter, r *http.Request) error
}

// Handle adds a route that writes its own response. Its commands and reads get the request's key and tokens, as behind
// [API.Middleware] with [KeyOptional]. Handle panics if Serve is nil, or if the pattern is invalid or conflicts with another.
func Handle(a *API, pattern string, p Plain) {
	if p.Serve == nil {
		panic("commandhttp: " + pattern + ": Plain.Serve is nil: set it to the function that writes the response")
	}
	routes := Routes{Class: p.Class, Public: p.Public, Key: KeyOptional, SQLReads: NoSQL}
	if a.cfg.Wait != nil { // it is for commands and queries
		routes.Wait = NoWait
	}
	a.handle(pattern, func(w http.ResponseWriter, r *http.Request) error { return a.serveExchange(w, r, routes, p.Serve) })
}

func (a *API) writeProblem(w http.ResponseWriter, p *Problem) {
	p = a.cfg.Problems.complete(p)
	body, err := json.Marshal(p)
	if err != nil { // an extension cannot be encoded as JSON
		a.cfg.Logger.Error("encoding a problem failed; check its Extensions", "problem", p.Kind, "error", err.Error())
		p = a.cfg.Problems.complete(&Problem{Kind: kindFault})
		body, _ = json.Marshal(p) // cannot fail without extensions
	}
	h := w.Header()
	maps.Copy(h, p.headers())
	h.Set("Content-Type", "application/problem+json")
	w.WriteHeader(p.Status)
	_, _ = w.Write(append(body, '\n')) // an error means that the client disconnected
}

// headers returns the headers of the problem's response, without its content type.
func (p *Problem) headers() http.Header {
	h := http.Header{}
	for name, values := range p.Header {
		h[http.CanonicalHeaderKey(name)] = values
	}
	if p.RetryAfter > 0 {
		h.Set("Retry-After", strconv.FormatInt(int64((p.RetryAfter+time.Second-1)/time.Second), 10))
	}
	return h
}

// statusRecorder captures the status and headers of a response, and discards its body.
type statusRecorder struct {
	header http.Header
	status int
}

func (r *statusRecorder) Header() http.Header         { return r.header }
func (r *statusRecorder) Write(b []byte) (int, error) { return len(b), nil }
func (r *statusRecorder) WriteHeader(status int)      { r.status = status }

// trackingWriter records whether the response has started.
type trackingWriter struct {
	http.ResponseWriter
	wrote bool
}

func (t *trackingWriter) Write(b []byte) (int, error) {
	t.wrote = true
	return t.ResponseWriter.Write(b)
}

// WriteHeader marks the response as started, unless the status is informational.
func (t *trackingWriter) WriteHeader(status int) {
	t.wrote = t.wrote || status >= http.StatusOK
	t.ResponseWriter.WriteHeader(status)
}

// Unwrap gives [http.ResponseController] access to the underlying writer.
func (t *trackingWriter) Unwrap() http.ResponseWriter { return t.ResponseWriter }
