package commandhttp_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/aggregate/commandhttp"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

const preferAsync = "Prefer: respond-async"

// newAsyncFixture returns a fixture with a queue whose operations the test runs by hand.
func newAsyncFixture(t *testing.T, configure func(*commandhttp.Config)) (*fixture, *fakeQueue) {
	t.Helper()
	q := newFakeQueue()
	f := newFixture(t, func(_ *fixture, c *commandhttp.Config) {
		c.Operations = q
		if configure != nil {
			configure(c)
		}
	})
	f.openFunded(t, "a")
	return f, q
}

// operationID returns the ID in the Location header of a 202 response.
func operationID(t *testing.T, a result) uuid.UUID {
	t.Helper()
	id, err := uuid.Parse(strings.TrimPrefix(a.header.Get("Location"), "/operations/"))
	if err != nil || a.status != http.StatusAccepted {
		t.Fatalf("got %d %v %s, want 202 with an operation's Location: %v", a.status, a.header, a.text, err)
	}
	return id
}

func TestRespondAsync(t *testing.T) {
	t.Parallel()
	f, q := newAsyncFixture(t, nil)
	first := f.send(t, http.MethodPost, withdrawals, `{"cents":30}`, "Idempotency-Key: k", preferAsync)
	id := operationID(t, first)
	first.expect(t, http.StatusAccepted, map[string]any{"id": id.String(), "state": "accepted", "progress": 0.0})
	if first.header.Get("Preference-Applied") != "respond-async" || first.header.Get("Etag") != `"r1"` {
		t.Errorf("got headers %v, want respond-async applied and ETag r1", first.header)
	}
	if links, _ := first.body["links"].(map[string]any); links["self"] != first.header.Get("Location") {
		t.Errorf("got %s, want a self link equal to Location", first.text)
	}
	again := f.send(t, http.MethodPost, withdrawals, `{"cents":30}`, "Idempotency-Key: k", preferAsync)
	if operationID(t, again) != id {
		t.Errorf("the duplicate got headers %v, want the same operation", again.header)
	}
	f.send(t, http.MethodPost, withdrawals, `{"cents":31}`, "Idempotency-Key: k", preferAsync).
		expect(t, http.StatusUnprocessableEntity, map[string]any{"type": "urn:bank:key-used"})

	path := first.header.Get("Location")
	q.edit(id, func(op *bus.Operation) { op.State, op.Progress, op.Note = bus.OperationRunning, 0.5, "half" })
	polled := f.send(t, http.MethodGet, path, "")
	if polled.expect(t, http.StatusOK, map[string]any{"state": "running", "progress": 0.5, "note": "half"}); polled.header.Get("Etag") != `"r2"` {
		t.Errorf("got headers %v, want ETag r2", polled.header)
	}
	f.send(t, http.MethodGet, path, "", `If-None-Match: "r2"`).expect(t, http.StatusNotModified, nil)
	f.send(t, http.MethodGet, path, "", "X-Actor: bob").expect(t, http.StatusNotFound, nil) // another scope
	f.send(t, http.MethodGet, path, "", "Accept: text/html").expect(t, http.StatusNotAcceptable, nil)
	q.run(t.Context(), f.bus, id)
	done := f.send(t, http.MethodGet, path, "")
	done.expect(t, http.StatusOK, map[string]any{"state": "done", "etag": `"v3"`})
	for _, name := range []string{"accepted", "started", "changed", "finished", "token"} {
		if text, _ := done.body[name].(string); text == "" {
			t.Errorf("field %s is missing: %s", name, done.text)
		}
	}
	// A synchronous request with the same key is a duplicate.
	sync := f.send(t, http.MethodPost, withdrawals, `{"cents":30}`, "Idempotency-Key: k")
	if sync.expect(t, http.StatusCreated, map[string]any{"version": float64(3)}); sync.header.Get(commandhttp.ReplayedHeader) != "true" ||
		sync.header.Get(commandhttp.TokenHeader) != done.body["token"] {
		t.Errorf("got headers %v, want a replay with the operation's token", sync.header)
	}
	if a := f.load(t, "a"); a.State.Balance != 70 {
		t.Errorf("got account %+v, want balance 70", a)
	}
}

// With Prefer: wait, a command that finishes in time gets its normal response.
func TestAsyncWithWait(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f, q := newAsyncFixture(t, nil)
	runNext := func(after int) {
		if err := q.waitUntil(t.Context(), func() bool { return q.watchesStarted > after }); err != nil {
			t.Error(err)
			return
		}
		q.mu.Lock()
		var next uuid.UUID
		for id, o := range q.all {
			if !o.op.Finished() {
				next = id
			}
		}
		q.mu.Unlock()
		q.run(t.Context(), f.bus, next)
	}
	go runNext(0)
	a := f.send(t, http.MethodPost, withdrawals, `{"cents":30}`, "Idempotency-Key: k", preferAsync+", wait=20")
	if a.expect(t, http.StatusCreated, map[string]any{"version": float64(3)}); a.header.Get("Preference-Applied") != "respond-async, wait=20" ||
		a.header.Get("Location") != "/accounts/a?at=3" || a.header.Get("Etag") != `"v3"` || a.header.Get(commandhttp.TokenHeader) == "" {
		t.Errorf("got headers %v, want both preferences applied, a token, and the ETag and Location of version 3", a.header)
	}
	go runNext(1)
	refused := f.send(t, http.MethodPost, withdrawals, `{"cents":3000}`, "Idempotency-Key: l", preferAsync+", wait=20")
	same := f.send(t, http.MethodPost, withdrawals, `{"cents":3000}`, "Idempotency-Key: l")
	if refused.status != http.StatusUnprocessableEntity || refused.text != same.text {
		t.Errorf("got %d %s, want 422 %s", refused.status, refused.text, same.text)
	}
	// An invalid command is rejected before it is queued.
	f.send(t, http.MethodPost, withdrawals, `{"cents":0}`, "Idempotency-Key: v", preferAsync).
		expect(t, http.StatusUnprocessableEntity, map[string]any{"detail": "cents must be positive"})
	// This command is never run, so the wait times out.
	slow := f.send(t, http.MethodPost, withdrawals, `{"cents":1}`, "Idempotency-Key: m", preferAsync+", wait=1")
	if id := operationID(t, slow); slow.header.Get("Preference-Applied") != "respond-async, wait=1" {
		t.Errorf("got headers %v, want respond-async and wait=1 applied", slow.header)
	} else {
		polled := f.send(t, http.MethodGet, "/operations/"+id.String(), "", "Prefer: wait=1")
		if polled.expect(t, http.StatusOK, map[string]any{"state": "accepted"}); polled.header.Get("Preference-Applied") != "wait=1" {
			t.Errorf("got headers %v, want wait=1 applied", polled.header)
		}
	}
	// wait=0 checks the state once.
	if a := f.send(t, http.MethodPost, withdrawals, `{"cents":1}`, "Idempotency-Key: m", preferAsync+", wait=0"); a.status != http.StatusAccepted {
		t.Errorf("got %d %s, want 202", a.status, a.text)
	}
	if began, ended := q.watches(); began != ended {
		t.Errorf("only %d of %d watches have ended", ended, began)
	}
}

// An unsuccessful operation is served with 200, and has its problem in the body.
func TestFailedOperationHasProblem(t *testing.T) {
	t.Parallel()
	f, q := newAsyncFixture(t, nil)
	for i, c := range []struct {
		state        bus.OperationState
		code, reason string
		kind         string
		status       int
	}{
		{bus.OperationRefused, "funds", "account: not enough money", "funds", 422},
		{bus.OperationRefused, "other", "no", "rule", 422},
		{bus.OperationRefused, "version", "", "precondition", 412},
		{bus.OperationRefused, "forbidden", "", "forbidden", 403},
		{bus.OperationExpired, "", "", "expired", 503},
		{bus.OperationFailed, "reused_key", "", "key-used", 422},
		{bus.OperationFailed, "invalid", "cents must be positive", "rule", 422},
		{bus.OperationFailed, "invalid", "", "rule", 422},
		{bus.OperationFailed, "unstorable", "secret", "fault", 500},
		{bus.OperationFailed, "panic", "secret", "fault", 500},
	} {
		key := fmt.Sprint("Idempotency-Key: ", i)
		id := operationID(t, f.send(t, http.MethodPost, withdrawals, `{"cents":30}`, key, preferAsync))
		q.edit(id, func(op *bus.Operation) {
			op.State, op.Code, op.Reason, op.FinishedAt = c.state, c.code, c.reason, time.Now()
		})
		a := f.send(t, http.MethodGet, "/operations/"+id.String(), "")
		a.expect(t, http.StatusOK, map[string]any{"state": string(c.state)})
		p, _ := a.body["problem"].(map[string]any)
		if p["type"] != "urn:bank:"+c.kind || p["status"] != float64(c.status) || p["title"] == nil || strings.Contains(a.text, "secret") {
			t.Errorf("%s %s: got %s, want the matching problem without internal text", c.state, c.code, a.text)
		}
		if detail, _ := p["detail"].(string); c.kind == "rule" && detail != c.reason {
			t.Errorf("%s %s: got detail %q, want %q", c.state, c.code, detail, c.reason)
		}
		// A request that waits gets the problem as its response.
		f.send(t, http.MethodPost, withdrawals, `{"cents":30}`, key, preferAsync+", wait=1").expect(t, c.status, map[string]any{"type": "urn:bank:" + c.kind})
	}
}

func TestOperationResults(t *testing.T) {
	t.Parallel()
	f, q := newAsyncFixture(t, nil)
	type result struct{ Number int }
	commandhttp.Command(f.api, "POST /raw", commandhttp.Endpoint[scripted]{Within: time.Hour})
	commandhttp.Command(f.api, "POST /typed", commandhttp.Endpoint[scripted]{
		Result: func(_ string, data []byte) (any, error) {
			var r result
			err := json.Unmarshal(data, &r)
			return r, err
		},
		Render: func(reply bus.Reply) any { return map[string]int{"number": reply.Result.(result).Number} },
	})
	f.handle = func(context.Context, scripted) (bus.Reply, error) { return bus.Reply{Result: result{7}}, nil }
	for path, want := range map[string]string{"/raw": `{"Number":7}`, "/typed": `{"number":7}`} {
		first := f.send(t, http.MethodPost, path, `{}`, "Idempotency-Key: "+path, preferAsync)
		id := operationID(t, first)
		q.run(t.Context(), f.bus, id)
		if a := f.send(t, http.MethodPost, path, `{}`, "Idempotency-Key: "+path, preferAsync+", wait=1"); a.status != http.StatusOK || strings.TrimSpace(a.text) != want {
			t.Errorf("%s: got %d %s, want 200 %s", path, a.status, a.text, want)
		}
		if polled := f.send(t, http.MethodGet, "/operations/"+id.String(), ""); !strings.Contains(polled.text, `"result":{"Number":7}`) {
			t.Errorf("%s: got operation %s, want the handler's result", path, polled.text)
		}
		if path == "/raw" && first.body["deadline"] == nil || path == "/typed" && first.body["deadline"] != nil {
			t.Errorf("%s: got %s, want a deadline only for /raw", path, first.text)
		}
	}
	q.err = errors.New("secret")
	f.send(t, http.MethodPost, "/raw", `{}`, "Idempotency-Key: x", preferAsync).expect(t, http.StatusInternalServerError, nil)
}

// A single precondition is queued with the command. A list of versions makes the command run synchronously.
func TestAsyncPreconditions(t *testing.T) {
	t.Parallel()
	f, q := newAsyncFixture(t, nil)
	id := operationID(t, f.send(t, http.MethodPost, withdrawals, `{"cents":1}`, "Idempotency-Key: 1", preferAsync, `If-Match: "v2"`))
	if want := q.all[id].command.Expected; want == nil || *want != eventstore.Exactly(2) {
		t.Errorf("the queued command expects %v, want version 2", want)
	}
	list := f.send(t, http.MethodPost, withdrawals, `{"cents":1}`, "Idempotency-Key: 2", preferAsync, `If-Match: "v1", "v2"`)
	if list.expect(t, http.StatusCreated, nil); list.header.Get("Preference-Applied") != "" {
		t.Errorf("got headers %v, want no Preference-Applied", list.header)
	}
	q.run(t.Context(), f.bus, id) // version 2 is outdated by now
	f.send(t, http.MethodGet, "/operations/"+id.String(), "").expect(t, http.StatusOK, map[string]any{"state": "refused"})
	if a := f.load(t, "a"); a.State.Balance != 99 {
		t.Errorf("got account %+v, want balance 99", a)
	}
}
