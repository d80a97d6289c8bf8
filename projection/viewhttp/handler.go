// Package viewhttp serves the rows of a [projection.View] as server-sent events, so that a web page can show a row
// while it changes.
//
//	mux.Handle("GET /balances/{id}", viewhttp.NewHandler(Balances, pool, func(r *http.Request) (string, error) {
//		return r.PathValue("id"), authorize(r)
//	}))
//
// In the browser:
//
//	new EventSource("/balances/ada").onmessage = e => show(JSON.parse(e.data))
//
// # Events
//
// A message has the row's state as JSON, or null if the row does not exist. An event named "problem" means that the last
// message may be outdated. Its data is {"kind": K}, where K is "unavailable", "rebuilding", "busy", "stopped", "parked",
// "stale" or "fault". The next message ends the problem.
//
// An event's ID is a hash of its content. A client that reconnects to any process therefore gets the current row, unless
// it has that row already.
//
// If the request has a Consistency-Token header, the first message reflects that write. After ten seconds without it, the
// stream ends with the problem "stale". A malformed token gets 400, and one that is not in the log 410.
package viewhttp

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/base/outage"
	"github.com/daybook-go/daybook/internal/base/sentinel"
	"github.com/daybook-go/daybook/projection"
)

// maxAge is the longest life of a stream. The client then reconnects and is authorized again.
const maxAge = 10 * time.Minute

// drainAge is the life of a stream that begins while its server drains.
const drainAge = time.Second

// Handler is an [http.Handler] that streams one row per request, with [projection.View.Watch]. Create it once with
// [NewHandler], and set its fields before it serves requests.
//
// A stream outlasts the server's WriteTimeout. It ends when the server shuts down, when a write has taken ten seconds,
// and after five to ten minutes. Middleware that wraps the ResponseWriter needs an Unwrap method; see
// [http.ResponseController].
type Handler[K comparable, S any] struct {
	// Render returns the value to send for a state. By default the whole state is sent.
	Render func(S) any
	// Logger receives the errors behind problems, at most one per second. Default slog.Default().
	Logger *slog.Logger

	view projection.View[K, S]
	pool *pgxpool.Pool
	key  func(*http.Request) (K, error)

	shutdowns      sync.Map     // for each *http.Server, a context that ends when it shuts down
	loggedAt       atomic.Int64 // in Unix seconds
	warnedDeadline sync.Once
}

// NewHandler returns a handler for the rows of view. The function key authorizes a request and selects its row. If it
// returns an error, the response is 403, or 400 for [eventstore.ErrInvalid] and 404 for [projection.ErrNotFound]. The
// response never contains the error's text.
//
// A browser does not reconnect after any status but 200. A temporary failure is therefore sent as a problem event. That
// includes a tenant that is moving, and a timeout, network failure, overload, [eventstore.ErrUnavailable] or
// [eventstore.ErrBusy] from key. A tenant that is missing, unknown or suspended gets 403. Other failures to read the first
// row get 500, unless the client is reconnecting.
func NewHandler[K comparable, S any](view projection.View[K, S], pool *pgxpool.Pool, key func(*http.Request) (K, error)) *Handler[K, S] {
	if pool == nil || key == nil {
		panic("viewhttp: NewHandler: pool or key is nil: pass both")
	}
	return &Handler[K, S]{view: view, pool: pool, key: key}
}

// ServeHTTP streams the row that the request selects. It answers HEAD with the headers alone, and rejects all other
// methods but GET.
func (h *Handler[K, S]) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Cache-Control", "no-store, no-transform")
	if r.Method != http.MethodGet && r.Method != http.MethodHead {
		w.Header().Set("Allow", "GET, HEAD")
		refuse(w, http.StatusMethodNotAllowed)
		return
	}
	r, ok := withTokens(r, h.log)
	if !ok {
		refuse(w, http.StatusBadRequest)
		return
	}
	age := backoff.Jitter(maxAge)
	if w.Header().Get("Connection") == "close" { // daybook.Serve is draining, and shutdownOf may come too late for Shutdown
		age = drainAge
	}
	ctx, cancel := context.WithTimeout(r.Context(), age)
	defer cancel()
	defer context.AfterFunc(h.shutdownOf(r), cancel)()

	key, err := h.key(r)
	switch {
	case err != nil && kindOf(err) == kindFault:
		refuse(w, statusOf(err))
		return
	case r.Method == http.MethodHead && err != nil:
		refuse(w, http.StatusServiceUnavailable)
		return
	case r.Method == http.MethodHead:
		setStreamHeaders(w.Header())
		return
	}

	s := openStream(ctx, w, r.Header.Get("Last-Event-ID"))
	defer func() {
		if err := s.close(); err != nil {
			h.log(err)
		}
	}()
	if !s.hasDeadlines {
		h.warnedDeadline.Do(func() {
			h.logger().Warn("live view cannot set write deadlines, so it cannot drop stalled clients: add an Unwrap method to the middleware's ResponseWriter", "projection", h.view.Name)
		})
	}
	if err != nil {
		h.report(s, err)
		return
	}
	for state, err := range h.view.Watch(s.ctx, h.pool, key) {
		data := []byte("null")
		if err == nil {
			data, err = h.encode(state)
		} else if errors.Is(err, projection.ErrNotFound) {
			err = nil
		}
		switch {
		case s.ctx.Err() != nil:
			return
		case err == nil:
			s.send("message", data)
		default:
			h.report(s, err)
		}
	}
}

// encode returns the JSON of a state. It has no line break, because json.Marshal also compacts the output of MarshalJSON.
func (h *Handler[K, S]) encode(state S) ([]byte, error) {
	if h.Render != nil {
		return json.Marshal(h.Render(state))
	}
	return json.Marshal(&state)
}

// report tells the client the kind of err, and logs its text.
func (h *Handler[K, S]) report(s *stream, err error) {
	if errors.Is(err, eventstore.ErrInvalid) && s.refuse(http.StatusBadRequest) {
		return
	}
	if isUnknownToken(err) && s.refuse(http.StatusGone) {
		return
	}
	if errors.Is(err, eventstore.ErrNoTenant) || errors.Is(err, eventstore.ErrUnknownTenant) || errors.Is(err, eventstore.ErrTenantSuspended) {
		s.refuse(http.StatusForbidden) // a stream that has begun ends, and the next request gets the status
		return
	}
	if !errors.Is(err, eventstore.ErrTenantMoved) {
		h.log(err)
	}
	kind := kindOf(err)
	if kind != kindFault || s.resumed || !s.refuse(http.StatusInternalServerError) {
		s.send("problem", []byte(`{"kind":"`+kind+`"}`))
	}
}

func (h *Handler[K, S]) log(err error) {
	if stopped, ok := errors.AsType[*projection.StoppedError](err); ok { // its reason may quote an event
		redacted := *stopped
		redacted.Reason, err = "see `daybook status`", &redacted
	}
	if now := time.Now().Unix(); h.loggedAt.Swap(now) != now {
		h.logger().Error("live view cannot serve a current row", "projection", h.view.Name, "error", err.Error())
	}
}

func (h *Handler[K, S]) logger() *slog.Logger { return cmp.Or(h.Logger, slog.Default()) }

// shutdownOf returns a context that ends when the server of r shuts down. Shutdown waits for requests without canceling
// them, so it would otherwise wait for every stream.
func (h *Handler[K, S]) shutdownOf(r *http.Request) context.Context {
	server, ok := r.Context().Value(http.ServerContextKey).(*http.Server)
	if !ok {
		return context.Background()
	}
	ctx, cancel := context.WithCancel(context.Background())
	if known, loaded := h.shutdowns.LoadOrStore(server, ctx); loaded {
		cancel()
		return known.(context.Context)
	}
	server.RegisterOnShutdown(cancel)
	return ctx
}

const kindFault = "fault"

func kindOf(err error) string {
	switch {
	case errors.As(err, new(*projection.RebuildingError)):
		return "rebuilding"
	case errors.As(err, new(*projection.StoppedError)):
		return "stopped"
	case errors.Is(err, projection.ErrParked):
		return "parked"
	case errors.As(err, new(*projection.StaleError)):
		return "stale"
	case outage.Suspected(err), errors.Is(err, context.DeadlineExceeded), errors.Is(err, eventstore.ErrTenantMoved):
		return "unavailable"
	case errors.Is(err, eventstore.ErrBusy), errors.Is(err, sentinel.ErrOverloaded):
		return "busy"
	}
	return kindFault
}

// statusOf returns the status for a request that the key function has refused.
func statusOf(err error) int {
	switch {
	case errors.Is(err, eventstore.ErrInvalid):
		return http.StatusBadRequest
	case errors.Is(err, projection.ErrNotFound):
		return http.StatusNotFound
	case isUnknownToken(err):
		return http.StatusGone
	}
	return http.StatusForbidden
}

func refuse(w http.ResponseWriter, status int) { http.Error(w, http.StatusText(status), status) }
