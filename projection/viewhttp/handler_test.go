package viewhttp

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/projection/projector"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
)

type note struct{ Text, Secret string }

var notes = projection.View[string, note]{
	Name: "notes", Version: 1, Events: eventstore.NewCatalog(eventstore.TypeOf[note]("noted")),
	Folds: []projection.Fold[string, note]{projection.On(projection.ByStream, func(_ note, e projection.Event[note]) note { return e.Payload })},
}

type fixture struct {
	*testing.T
	pool *pgxpool.Pool
	log  livetest.LogBuffer
}

func newFixture(t *testing.T) *fixture {
	t.Parallel()
	f := &fixture{T: t, pool: pgtest.New(t)}
	livetest.Check(t, projector.Install(t.Context(), f.pool, notes))
	return f
}

func (f *fixture) put(text, secret string) {
	livetest.Exec(f, f.pool, "INSERT INTO readmodels.notes_v1 VALUES ('a', $1, $2) ON CONFLICT (key) DO UPDATE SET text = $1, secret = $2", text, secret)
}

// handler serves the row that the path names, without its secret.
func (f *fixture) handler() *Handler[string, note] {
	h := NewHandler(notes, f.pool, func(r *http.Request) (string, error) {
		return r.URL.Path[1:], map[string]error{
			"/denied": errors.New("internal detail"), "/invalid": eventstore.ErrInvalid, "/unknown": projection.ErrNotFound,
			"/down": &net.OpError{Err: errors.New("internal detail")}, "/busy": eventstore.ErrBusy,
		}[r.URL.Path]
	})
	h.Render, h.Logger = func(n note) any { return n.Text }, f.log.Logger()
	return h
}

func (f *fixture) serve(h http.Handler) *httptest.Server {
	server := httptest.NewServer(h)
	f.Cleanup(server.Close)
	return server
}

// client reads one response.
type client struct {
	*http.Response
	t      *testing.T
	lines  *bufio.Scanner
	lastID string
}

func (f *fixture) request(server *httptest.Server, method, path, lastID string) *client {
	f.Helper()
	ctx, cancel := context.WithTimeout(f.Context(), livetest.Timeout)
	f.Cleanup(cancel)
	r, err := http.NewRequestWithContext(ctx, method, server.URL+path, nil)
	livetest.Check(f, err)
	r.Header.Set("Last-Event-ID", lastID)
	response, err := server.Client().Do(r)
	livetest.Check(f, err)
	f.Cleanup(func() { response.Body.Close() })
	return &client{response, f.T, bufio.NewScanner(response.Body), lastID}
}

// want compares the next event, as its name and data. "" means a clean end of the stream.
func (c *client) want(want string) {
	c.t.Helper()
	var got []string
	for c.lines.Scan() && (c.lines.Text() != "" || got == nil) {
		switch field, value, _ := strings.Cut(c.lines.Text(), ": "); field {
		case "id":
			c.lastID = value
		case "event", "data":
			got = append(got, value)
		}
	}
	if strings.Join(got, " ") != want || c.lines.Err() != nil || c.StatusCode != http.StatusOK {
		c.t.Fatalf("got %q, error %v, status %d; want %q", got, c.lines.Err(), c.StatusCode, want)
	}
}

func TestStreamResumesOnAnotherServer(t *testing.T) {
	f := newFixture(t)
	first, second := f.serve(f.handler()), f.serve(f.handler())
	c := f.request(first, "GET", "/a", "")
	c.want("message null")
	for name, want := range map[string]string{"Content-Type": "text/event-stream", "X-Accel-Buffering": "no", "Cache-Control": "no-store, no-transform"} {
		if got := c.Header.Get(name); got != want {
			t.Errorf("got %s %q, want %q", name, got, want)
		}
	}
	f.put("x\r\n\ndata: y", "")
	c.want(`message "x\r\n\ndata: y"`)

	outdated := c.lastID
	f.put("two", "")
	c.want(`message "two"`)
	f.request(second, "GET", "/a", outdated).want(`message "two"`)
	f.request(second, "GET", "/a", "nonsense").want(`message "two"`)

	f.put("two", "a change that is not rendered")
	current := f.request(second, "GET", "/a", c.lastID)
	livetest.Exec(t, f.pool, "DELETE FROM readmodels.notes_v1")
	current.want("message null")
	c.want("message null")
}

func TestDataIsOneLineOfJSON(t *testing.T) {
	f := newFixture(t)
	f.put("one", "two")
	plain, indented, broken := f.handler(), f.handler(), f.handler()
	plain.Render = nil
	indented.Render = func(note) any { return json.RawMessage("[1,\r\n\n2]") }
	broken.Render = func(note) any { return math.NaN() }
	f.request(f.serve(plain), "GET", "/a", "").want(`message {"Text":"one","Secret":"two"}`)
	f.request(f.serve(indented), "GET", "/a", "").want("message [1,2]")
	f.request(f.serve(broken), "GET", "/a", "1").want(`problem {"kind":"fault"}`)
}

func TestOnlyLastingRefusalsGetAStatus(t *testing.T) {
	f := newFixture(t)
	server := f.serve(f.handler())
	wantStatus := func(method, path string, want int) {
		t.Helper()
		c := f.request(server, method, path, "")
		body, err := io.ReadAll(c.Body)
		if c.StatusCode != want || err != nil || method != "HEAD" && string(body) != http.StatusText(want)+"\n" {
			t.Errorf("%s %s: got %d %q, %v; want %d", method, path, c.StatusCode, body, err, want)
		}
	}
	for path, want := range map[string]int{"/denied": 403, "/invalid": 400, "/a%00": 400, "/unknown": 404} {
		wantStatus("GET", path, want)
	}
	wantStatus("POST", "/a", 405)
	wantStatus("HEAD", "/a", 200)
	wantStatus("HEAD", "/denied", 403)
	for path, kind := range map[string]string{"/down": "unavailable", "/busy": "busy"} {
		c := f.request(server, "GET", path, "")
		c.want(`problem {"kind":"` + kind + `"}`)
		c.want("")
	}

	h := f.handler()
	server = f.serve(h)
	c := f.request(server, "GET", "/a", "")
	c.want("message null")
	livetest.Exec(t, f.pool, "ALTER TABLE readmodels.notes_v1 RENAME TO gone")
	c.want(`problem {"kind":"fault"}`)
	if !strings.Contains(f.log.String(), "its table does not exist") {
		t.Errorf("got log %q, want the cause", f.log.String())
	}
	wantStatus("GET", "/a", 500)
	resumed := f.request(server, "GET", "/a", c.lastID)
	livetest.Exec(t, f.pool, "ALTER TABLE readmodels.gone RENAME TO notes_v1")
	c.want("message null")
	resumed.want("message null")
}

func TestReasonOfAStopIsNotLogged(t *testing.T) {
	f := newFixture(t)
	livetest.Exec(t, f.pool, "UPDATE daybook.consumers SET state = 'stopped', reason = 'cannot reach ada@example.com'")
	c := f.request(f.serve(f.handler()), "GET", "/a", "")
	c.want("message null")
	c.want(`problem {"kind":"stopped"}`)
	if log := f.log.String(); strings.Contains(log, "ada@") || !strings.Contains(log, "is stopped") {
		t.Errorf("got log %q, want the stop without its reason", log)
	}
}

func TestStreamOutlastsServerTimeoutsAndEndsAtShutdown(t *testing.T) {
	testscale.Long(t)
	for _, http2 := range []bool{false, true} {
		t.Run(fmt.Sprint("HTTP/2 ", http2), func(t *testing.T) {
			f := newFixture(t)
			server := httptest.NewUnstartedServer(f.handler())
			const timeout = 3 * time.Second // also limits the handshake and the request, so it must suit a slow machine
			server.Config.WriteTimeout, server.Config.ReadTimeout = timeout, timeout
			if server.EnableHTTP2 = http2; http2 {
				server.StartTLS()
			} else {
				server.Start()
			}
			t.Cleanup(server.Close)
			c := f.request(server, "GET", "/a", "")
			c.want("message null")
			time.Sleep(timeout) // the deadlines are under test, and nothing signals that they have passed
			f.put("late", "")
			c.want(`message "late"`)
			ctx, cancel := context.WithTimeout(t.Context(), livetest.Timeout)
			defer cancel()
			livetest.Check(t, server.Config.Shutdown(ctx))
			c.want("")
		})
	}
}

// A first request that arrives after Shutdown has begun gets no notice of it.
func TestStreamThatBeginsDuringADrainEnds(t *testing.T) {
	testscale.Long(t)
	f := newFixture(t)
	h := f.handler()
	c := f.request(f.serve(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Connection", "close")
		h.ServeHTTP(w, r)
	})), "GET", "/a", "")
	if _, err := io.ReadAll(c.Body); err != nil || c.StatusCode != http.StatusOK {
		t.Errorf("got status %d and %v, want a stream that ends", c.StatusCode, err)
	}
}

func TestStalledViewIsAProblem(t *testing.T) {
	if got := kindOf(&projection.StaleError{Err: errors.New("no progress")}); got != "stale" {
		t.Errorf("got kind %q, want stale", got)
	}
}

type (
	opaqueWriter    struct{ http.ResponseWriter }
	unwrappedWriter struct{ http.ResponseWriter }
	flushingWriter  struct {
		http.ResponseWriter
		http.Flusher
	}
)

func (w unwrappedWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

func TestWrappedResponseWriters(t *testing.T) {
	f := newFixture(t)
	get := func(wrap func(http.ResponseWriter) http.ResponseWriter) *client {
		h := f.handler()
		return f.request(f.serve(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { h.ServeHTTP(wrap(w), r) })), "GET", "/a", "")
	}
	get(func(w http.ResponseWriter) http.ResponseWriter { return unwrappedWriter{w} }).want("message null")
	if log := f.log.String(); log != "" {
		t.Errorf("got log %q, want none", log)
	}
	get(func(w http.ResponseWriter) http.ResponseWriter { return flushingWriter{w, w.(http.Flusher)} }).want("message null")
	if log := f.log.String(); !strings.Contains(log, "cannot set write deadlines") {
		t.Errorf("got log %q, want a warning", log)
	}
	c := get(func(w http.ResponseWriter) http.ResponseWriter { return opaqueWriter{w} })
	if log := f.log.String(); c.StatusCode != 500 || !strings.Contains(log, "cannot flush") {
		t.Errorf("got status %d and log %q, want 500 and the cause", c.StatusCode, log)
	}
}

// pipeWriter is a ResponseWriter whose writes block until the client reads them.
type pipeWriter struct{ net.Conn }

func (pipeWriter) Header() http.Header { return http.Header{} }
func (pipeWriter) WriteHeader(int)     {}
func (pipeWriter) Flush()              {}

func TestHeartbeatsAndStalledClients(t *testing.T) {
	for _, shutDown := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			server, client := net.Pipe()
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			s, began := openStream(ctx, pipeWriter{server}, ""), time.Now()
			lines := bufio.NewScanner(client)
			for beats := 0; beats < 2 && lines.Scan(); {
				if lines.Text() == ":" {
					beats++
				}
			}
			if took := time.Since(began); took != 2*heartbeat {
				t.Errorf("two heartbeats took %v, want %v", took, 2*heartbeat)
			}

			began, want := time.Now(), writeTimeout
			if shutDown {
				time.AfterFunc(time.Second, cancel)
				want = time.Second + closeTimeout
			}
			s.send("message", []byte("1"))
			if took := time.Since(began); took != want || s.ctx.Err() == nil {
				t.Errorf("a stalled write took %v and left the stream with %v, want its end after %v", took, s.ctx.Err(), want)
			}
			livetest.Check(t, s.close())
		})
	}
}
