package commandhttp

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/daybook-go/daybook/aggregate/bus"
)

// streamLimiter limits the number of open event streams, in total and per scope.
type streamLimiter struct {
	mu          sync.Mutex
	maxTotal    int
	maxPerScope int
	total       int
	byScope     map[string]int // holds only scopes with an open stream
}

func (l *streamLimiter) acquire(scope string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.total >= l.maxTotal || l.byScope[scope] >= l.maxPerScope {
		return false
	}
	l.total++
	l.byScope[scope]++
	return true
}

func (l *streamLimiter) release(scope string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.total--
	if l.byScope[scope]--; l.byScope[scope] == 0 {
		delete(l.byScope, scope)
	}
}

// serveEventStream sends each change of an operation as a server-sent event, until the operation finishes.
func (a *API) serveEventStream(w http.ResponseWriter, req *request, op bus.Operation) error {
	lastRevision, err := strconv.ParseInt(strings.TrimSpace(req.r.Header.Get("Last-Event-ID")), 10, 64)
	if err != nil {
		lastRevision = 0 // a missing or invalid ID starts the stream at the current state
	}
	if op.Finished() && lastRevision >= op.Revision {
		w.WriteHeader(http.StatusNoContent) // tells a browser to stop reconnecting
		return nil
	}
	scope := req.caller.scope()
	if !a.streams.acquire(scope) {
		return &Problem{Kind: kindWatchers, RetryAfter: 5 * time.Second}
	}
	defer a.streams.release(scope)
	ctx, cancel := context.WithCancel(req.r.Context())
	defer cancel()
	defer context.AfterFunc(a.closing, cancel)()

	h := w.Header()
	h.Set("Content-Type", eventStreamType)
	h.Set("X-Accel-Buffering", "no") // disables buffering in proxies
	if req.r.ProtoMajor == 1 {
		h.Set("Connection", "close") // otherwise the stream's deadlines would apply to the next request
	}
	out := eventWriter{w: w, control: http.NewResponseController(w), timeout: a.cfg.WriteTime}
	w.WriteHeader(http.StatusOK)
	if req.r.Method == http.MethodHead || out.write("retry: 2000\n\n") != nil {
		return nil
	}
	changes, watchErr := a.watch(ctx, op)
	heartbeat := time.NewTicker(a.cfg.Heartbeat)
	defer heartbeat.Stop()
	defer func() { // stop the watching goroutine and wait for it
		cancel()
		for range changes {
		}
	}()
	for {
		select {
		case <-heartbeat.C:
			if out.write(": keep-alive\n\n") != nil {
				return nil
			}
		case next, more := <-changes:
			if !more {
				if err := watchErr(); err != nil && ctx.Err() == nil {
					a.cfg.Logger.Error("watching an operation failed; its event stream was closed", "route", req.r.Pattern, "error", err.Error())
				}
				return nil // the client will reconnect
			}
			if next.Revision <= lastRevision {
				continue
			}
			lastRevision = next.Revision
			if out.writeEvent(lastRevision, string(next.State), a.describeOperation(next)) != nil || next.Finished() {
				return nil
			}
		}
	}
}

// watch sends the changes of an operation from a new goroutine, which stops when ctx ends. After the channel is closed,
// watchErr returns the error that stopped it, if any. A panic becomes such an error.
func (a *API) watch(ctx context.Context, op bus.Operation) (changes <-chan bus.Operation, watchErr func() error) {
	out := make(chan bus.Operation)
	var failure error
	go func() {
		defer close(out)
		defer func() {
			if recover() != nil {
				failure = errors.New("commandhttp: watching an operation panicked")
			}
		}()
		for next, err := range a.cfg.Operations.Watch(ctx, op.Scope, op.ID) {
			if err != nil {
				failure = err
				return
			}
			select {
			case out <- next:
			case <-ctx.Done():
				return
			}
		}
	}()
	return out, func() error { return failure }
}

// eventWriter writes server-sent events to a client that may have disconnected or stopped reading.
type eventWriter struct {
	w       http.ResponseWriter
	control *http.ResponseController
	timeout time.Duration
}

func (e eventWriter) writeEvent(id int64, name string, body any) error {
	data, err := json.Marshal(body)
	if err != nil {
		return err
	}
	return e.write("id: " + strconv.FormatInt(id, 10) + "\nevent: " + name + "\ndata: " + string(data) + "\n\n")
}

// write sends and flushes text, with a deadline if the ResponseWriter supports one. It clears the deadline afterwards,
// because HTTP/2 resets a stream whose deadline passes even while the stream is idle.
func (e eventWriter) write(text string) error {
	_ = e.control.SetWriteDeadline(time.Now().Add(e.timeout))
	if _, err := e.w.Write([]byte(text)); err != nil {
		return err
	}
	if err := e.control.Flush(); err != nil && !errors.Is(err, http.ErrNotSupported) {
		return err
	}
	_ = e.control.SetWriteDeadline(time.Time{})
	return nil
}
