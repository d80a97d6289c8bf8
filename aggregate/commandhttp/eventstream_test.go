package commandhttp_test

import (
	"bufio"
	"context"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/aggregate/commandhttp"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// event is a server-sent event. A heartbeat has only a comment.
type event struct {
	id, name, comment string
	data              map[string]any
}

// eventReader reads an event stream.
type eventReader struct {
	response *http.Response
	lines    *bufio.Scanner
}

func (f *fixture) listen(t *testing.T, id uuid.UUID, headers ...string) *eventReader {
	t.Helper()
	r := f.request(t, http.MethodGet, "/operations/"+id.String(), "", append(headers, "Accept: text/event-stream")...)
	response, err := f.server.Client().Do(r)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { response.Body.Close() })
	return &eventReader{response, bufio.NewScanner(response.Body)}
}

// next returns the next event, and false at the end of the stream.
func (e *eventReader) next(t *testing.T) (found event, ok bool) {
	t.Helper()
	for e.lines.Scan() {
		name, value, _ := strings.Cut(e.lines.Text(), ": ")
		switch name {
		case "id":
			found.id = value
		case "event":
			found.name = value
		case "data":
			if err := json.Unmarshal([]byte(value), &found.data); err != nil {
				t.Fatal(err)
			}
		case "":
			if value != "" {
				found.comment = value
				continue
			}
			if found.data != nil || found.comment != "" {
				return found, true
			}
		}
	}
	return found, false
}

func TestEventStream(t *testing.T) {
	t.Parallel()
	f, q := newAsyncFixture(t, nil)
	id := operationID(t, f.send(t, http.MethodPost, withdrawals, `{"cents":30}`, "Idempotency-Key: k", preferAsync))
	stream := f.listen(t, id)
	if stream.response.StatusCode != http.StatusOK || stream.response.Header.Get("Content-Type") != "text/event-stream" {
		t.Fatalf("got %d %v, want 200 with text/event-stream", stream.response.StatusCode, stream.response.Header)
	}
	if e, _ := stream.next(t); e.id != "1" || e.name != "accepted" || e.data["state"] != "accepted" {
		t.Errorf("got event %+v, want revision 1 in state accepted", e)
	}
	q.edit(id, func(op *bus.Operation) { op.Progress = 0.5 })
	if e, _ := stream.next(t); e.id != "2" || e.data["progress"] != 0.5 {
		t.Errorf("got event %+v, want revision 2 with progress 0.5", e)
	}
	// A client that resumes gets only the newer events.
	late := f.listen(t, id, "Last-Event-ID: 2")
	q.run(t.Context(), f.bus, id)
	for name, s := range map[string]*eventReader{"first": stream, "late": late} {
		var last event
		for {
			e, more := s.next(t)
			if !more {
				break
			}
			if e.id <= "2" {
				t.Errorf("%s: got event %+v, want a revision after 2", name, e)
			}
			last = e
		}
		if last.id != "4" || last.name != "done" || last.data["etag"] != `"v3"` {
			t.Errorf("%s: got last event %+v, want revision 4 in state done", name, last)
		}
	}
	// A client that has seen the final event gets 204, and stops reconnecting.
	if s := f.listen(t, id, "Last-Event-ID: 4"); s.response.StatusCode != http.StatusNoContent {
		t.Errorf("got status %d, want 204", s.response.StatusCode)
	}
	if e, _ := f.listen(t, id, "Last-Event-ID: x").next(t); e.name != "done" {
		t.Errorf("got event %+v, want done", e)
	}
	if began, ended := q.watches(); began != ended {
		t.Errorf("only %d of %d watches have ended", ended, began)
	}
}

// Over HTTP/2, an event stream survives idle periods and leaves its connection usable.
func TestEventStreamHTTP2(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f, q := newAsyncFixture(t, func(c *commandhttp.Config) { c.WriteTime, c.Heartbeat = time.Second, 1500*time.Millisecond })
	secure := httptest.NewUnstartedServer(f.api)
	secure.EnableHTTP2 = true
	secure.StartTLS()
	defer secure.Close()
	plain := f.server
	f.server = secure
	defer func() { f.server = plain }()
	id := operationID(t, f.send(t, http.MethodPost, withdrawals, `{"cents":30}`, "Idempotency-Key: k", preferAsync))
	stream := f.listen(t, id)
	if stream.response.ProtoMajor != 2 {
		t.Fatalf("got protocol %s, want HTTP/2", stream.response.Proto)
	}
	if e, _ := stream.next(t); e.name != "accepted" {
		t.Errorf("got event %+v, want accepted", e)
	}
	// WriteTime limits each write, not the lifetime of the stream.
	for range 2 {
		if e, more := stream.next(t); !more || e.comment == "" {
			t.Fatalf("got %t, %+v, want a heartbeat", more, e)
		}
	}
	q.run(t.Context(), f.bus, id)
	last := ""
	for {
		e, more := stream.next(t)
		if !more {
			break
		}
		last = e.name
	}
	if last != "done" {
		t.Errorf("got last event %q, want done", last)
	}
	f.send(t, http.MethodGet, "/operations/"+id.String(), "").expect(t, http.StatusOK, map[string]any{"state": "done"})
}

func TestHeartbeat(t *testing.T) {
	t.Parallel()
	f, _ := newAsyncFixture(t, func(c *commandhttp.Config) { c.Heartbeat = time.Millisecond })
	id := operationID(t, f.send(t, http.MethodPost, withdrawals, `{"cents":30}`, "Idempotency-Key: k", preferAsync))
	stream := f.listen(t, id)
	beats := 0
	for beats < 3 {
		e, more := stream.next(t)
		if !more {
			t.Fatal("the stream ended before three heartbeats")
		}
		if e.comment != "" {
			beats++
		}
	}
}

func TestStreamsAreBounded(t *testing.T) {
	t.Parallel()
	f, q := newAsyncFixture(t, func(c *commandhttp.Config) { c.Streams, c.StreamsEach = 3, 2 })
	mine := operationID(t, f.send(t, http.MethodPost, withdrawals, `{"cents":30}`, "Idempotency-Key: k", preferAsync))
	f.send(t, http.MethodPost, withdrawals, `{"cents":30}`, "Idempotency-Key: k", preferAsync, "X-Actor: bob")
	var bobs uuid.UUID
	for id := range q.all {
		if id != mine {
			bobs = id
		}
	}
	one, two := f.listen(t, mine), f.listen(t, mine)
	if s := f.listen(t, mine); s.response.StatusCode != http.StatusServiceUnavailable || s.response.Header.Get("Retry-After") == "" {
		t.Errorf("third stream of one caller: got %d, want 503 with Retry-After", s.response.StatusCode)
	}
	three := f.listen(t, bobs, "X-Actor: bob")
	if s := f.listen(t, bobs, "X-Actor: bob"); s.response.StatusCode != http.StatusServiceUnavailable {
		t.Errorf("fourth stream in total: got %d, want 503", s.response.StatusCode)
	}
	// A disconnect ends the stream.
	one.response.Body.Close()
	if err := q.waitUntil(t.Context(), func() bool { return q.watchesEnded == 1 }); err != nil {
		t.Fatal(err)
	}
	f.api.Close()
	for _, s := range []*eventReader{two, three} {
		for {
			if _, more := s.next(t); !more {
				break
			}
		}
	}
	if err := q.waitUntil(t.Context(), func() bool { return q.watchesEnded == 3 }); err != nil {
		t.Fatal(err)
	}
}

// The stream of a client that stops reading is closed.
func TestStalledClientLosesStream(t *testing.T) {
	t.Parallel()
	f, q := newAsyncFixture(t, func(c *commandhttp.Config) { c.WriteTime = 50 * time.Millisecond })
	id := operationID(t, f.send(t, http.MethodPost, withdrawals, `{"cents":30}`, "Idempotency-Key: k", preferAsync))
	conn, err := (&net.Dialer{}).DialContext(t.Context(), "tcp", f.server.Listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if _, err := io.WriteString(conn, "GET /operations/"+id.String()+" HTTP/1.1\r\nHost: x\r\nAccept: text/event-stream\r\n\r\n"); err != nil {
		t.Fatal(err)
	}
	if err := q.waitUntil(t.Context(), func() bool { return q.watchesStarted == 1 }); err != nil {
		t.Fatal(err)
	}
	note := strings.Repeat("x", 1<<20)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	for {
		if _, ended := q.watches(); ended == 1 {
			return
		}
		q.edit(id, func(op *bus.Operation) { op.Note = note })
		select {
		case <-tick.C:
		case <-ctx.Done():
			t.Fatal("the stream is still open")
		}
	}
}
