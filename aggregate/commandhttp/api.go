package commandhttp

import (
	"context"
	"log/slog"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/daybook-go/daybook/aggregate/admission"
	"github.com/daybook-go/daybook/internal/base/safetext"
)

// API is an [http.Handler] that serves commands and queries. Add all endpoints before serving requests; it is then safe
// for concurrent use.
//
// Each request is first authenticated by Config.Caller, then admitted by Config.Gate. The API then parses the headers,
// calls the [WaitFunc] if there is one, reads the body, and executes the command or query.
//
// Set http.Server.WriteTimeout to limit clients that read slowly. It must exceed Config.MaxPatience plus Config.Time.
// Event streams set their own write deadlines and can outlast it.
type API struct {
	cfg     Config
	mux     *http.ServeMux
	waiting chan struct{} // semaphore for the requests that wait for a token or an operation
	streams streamLimiter
	late    routeCounts     // see [request.reportLateToken]
	dropped routeCounts     // see [request.reportDropped]
	reached atomic.Int64    // see [API.noteReached]
	closing context.Context // cancelled by Close
	cancel  context.CancelFunc

	ownLogger *slog.Logger // Config.Logger without its default
}

// New returns an API, or an error that lists every invalid field of cfg. The API starts with these routes:
//
//	GET /problems         all problem types
//	GET /problems/{name}  one problem type
//	GET /operations/{id}  the state of a queued command, if Config.Operations is set
//
// An operation is a JSON object with the fields id, state, progress, note, result, problem, token, etag, accepted,
// started, changed, finished, deadline and links. Fields without a value are omitted. The state is accepted, running,
// done, refused, expired or failed. An unsuccessful operation is still served with 200; its problem field holds the
// error response (see Config.ExplainRefusal). The ETag is the operation's revision, and Prefer: wait=N waits up to N
// seconds for it to finish. Callers of another scope get 404.
//
// With Accept: text/event-stream, each change of the operation is sent as a server-sent event. The event's id is the
// revision, its name is the state, and its data is the same JSON. Last-Event-ID resumes a stream. The stream ends when
// the operation finishes, and a client that reconnects after the last event gets 204. Over HTTP/1.1, the connection
// closes with the stream.
func New(cfg Config) (*API, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	logger := cfg.Logger
	cfg = cfg.withDefaults()
	a := &API{cfg: cfg, mux: http.NewServeMux(), waiting: make(chan struct{}, cfg.Waiting), ownLogger: logger}
	a.closing, a.cancel = context.WithCancel(context.Background())
	a.streams = streamLimiter{maxTotal: cfg.Streams, maxPerScope: cfg.StreamsEach, byScope: make(map[string]int)}
	a.handle("GET "+cfg.Prefix+"/problems", cfg.Problems.serveList)
	a.handle("GET "+cfg.Prefix+"/problems/{name}", cfg.Problems.serveOne)
	if cfg.Operations != nil {
		a.handleAdmitted("GET "+a.operationPath("{id}"), admission.Normal, a.serveOperation)
	}
	return a, nil
}

// Close ends event streams and long waits, so that they do not delay a server's shutdown:
//
//	server.RegisterOnShutdown(api.Close)
//
// It does not interrupt running commands, and can be called more than once.
func (a *API) Close() { a.cancel() }

// Problems returns the API's registry of problem types.
func (a *API) Problems() *Problems { return a.cfg.Problems }

// handler serves a request or returns an error, which [API.toProblem] turns into the response.
type handler func(http.ResponseWriter, *http.Request) error

// handle registers a route. Like [http.ServeMux.Handle], it panics if the pattern is invalid or conflicts with another.
func (a *API) handle(pattern string, h handler) { a.mux.Handle(pattern, a.adapt(h)) }

// handleAdmitted registers a route whose requests hold an admission slot while serve runs. They are authenticated first.
func (a *API) handleAdmitted(pattern string, class admission.Class, serve func(*request, http.ResponseWriter) error) {
	a.handle(pattern, func(w http.ResponseWriter, r *http.Request) (err error) {
		req, err := a.begin(r, class, false)
		if err != nil {
			return err
		}
		defer func() { req.release(err) }()
		return serve(req, w)
	})
}

// ServeHTTP serves a request. It logs a panic and responds with 500, or aborts the response if writing has begun.
func (a *API) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	t := &trackingWriter{ResponseWriter: w}
	t.Header().Set("Cache-Control", "no-store")
	t.Header().Set("X-Content-Type-Options", "nosniff")
	setProtocolHeaders(t.Header(), r)
	defer func() {
		switch v := recover(); v {
		case nil:
		case http.ErrAbortHandler:
			panic(v) // net/http handles this value
		default: // the panic value may contain request data, so log only a description
			a.cfg.Logger.Error("request panicked", "route", r.Pattern, "panic", safetext.DescribePanic(v), "stack", safetext.PanicStack())
			if t.wrote {
				panic(http.ErrAbortHandler) // the client must not mistake a partial response for a complete one
			}
			a.writeProblem(t, &Problem{Kind: kindFault})
		}
	}()
	if _, pattern := a.mux.Handler(r); pattern == "" {
		a.adapt(a.serveUnmatched)(t, r)
		return
	}
	a.mux.ServeHTTP(t, r)
}

// adapt returns an HTTP handler that writes the error of h as a problem, and logs internal errors.
func (a *API) adapt(h handler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		err := h(w, r)
		if err == nil {
			return
		}
		p := a.explain(r.Context(), r.Pattern, err)
		if t, ok := w.(*trackingWriter); ok && t.wrote {
			panic(http.ErrAbortHandler)
		}
		if !a.writeReplay(w, err) {
			a.writeProblem(w, p)
		}
	}
}

// serveUnmatched handles a request that matches no route: 405 if the path has other methods, and 404 otherwise.
func (a *API) serveUnmatched(w http.ResponseWriter, r *http.Request) error {
	recorder := statusRecorder{header: make(http.Header)}
	h, _ := a.mux.Handler(r)
	h.ServeHTTP(&recorder, r)
	if allow := recorder.header.Get("Allow"); recorder.status == http.StatusMethodNotAllowed {
		return &Problem{
			Kind: kindMethod, Field: "method", Value: Shorten(r.Method), Remedy: "use " + allow,
			Header: http.Header{"Allow": {allow}},
		}
	}
	return &Problem{Kind: kindNotFound}
}

// workContext returns the context in which a command or query runs. It ends after limit, or Config.Grace after
// ctx ends. The grace period keeps a command's outcome from depending on the moment at which its client disconnects.
func (a *API) workContext(ctx context.Context, limit time.Duration) (context.Context, context.CancelFunc) {
	work, cancel := context.WithTimeout(context.WithoutCancel(ctx), limit)
	stop := context.AfterFunc(ctx, func() {
		grace := time.AfterFunc(a.cfg.Grace, cancel)
		context.AfterFunc(work, func() { grace.Stop() })
	})
	return work, func() {
		stop()
		cancel()
	}
}
