package commandhttp_test

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/daybook-go/daybook/aggregate/admission"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/aggregate/commandhttp"
	"github.com/daybook-go/daybook/eventstore"
)

// forbiddenBody is a request body that fails the test if it is read.
type forbiddenBody struct{ t *testing.T }

func (u forbiddenBody) Read([]byte) (int, error) {
	u.t.Error("the body of a rejected request was read")
	return 0, errors.New("read")
}

func (forbiddenBody) Close() error { return nil }

// newSaturatedFixture returns a fixture whose gate has one slot, which stays in use until the test calls release.
func newSaturatedFixture(t *testing.T, queue int) (f *fixture, gate *admission.Gate, release func()) {
	t.Helper()
	gate, err := admission.New(admission.Config{
		MinConcurrency: 1, MaxConcurrency: 1, InitialConcurrency: 1, Queue: queue,
		MaxWaitCritical: time.Minute, MaxWaitNormal: time.Minute, MaxWaitBulk: time.Minute,
	})
	if err != nil {
		t.Fatal(err)
	}
	f = newFixture(t, func(_ *fixture, c *commandhttp.Config) { c.Gate = gate })
	pass, err := gate.Admit(t.Context(), admission.Request{Tenant: "first"})
	if err != nil {
		t.Fatal(err)
	}
	return f, gate, func() { pass.Done(nil) }
}

// waitForQueue waits until the given number of requests are queued.
func waitForQueue(t *testing.T, gate *admission.Gate, waiting int) {
	t.Helper()
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	for gate.Stats().Waiting() != waiting {
		select {
		case <-tick.C:
		case <-t.Context().Done():
			t.Fatal("the queue did not reach the expected length")
		}
	}
}

// A rejected request is not executed, and its body is not read. Requests of class Operator are still served.
func TestRejectedRequestIsNotExecuted(t *testing.T) {
	t.Parallel()
	f, gate, release := newSaturatedFixture(t, 3)
	var ran atomic.Int32
	f.handle = func(context.Context, scripted) (bus.Reply, error) {
		ran.Add(1)
		return bus.Reply{}, nil
	}
	commandhttp.Command(f.api, "POST /normal", commandhttp.Endpoint[scripted]{})
	waiting := make(chan result, 3)
	for i, tenant := range []string{"greedy", "greedy", "modest"} {
		go func() {
			a, err := f.do(f.request(t, http.MethodGet, "/total", "", "X-Tenant: "+tenant))
			if err != nil {
				t.Error(err)
			}
			waiting <- a
		}()
		waitForQueue(t, gate, i+1)
	}
	for _, c := range []struct {
		path, tenant string
		status       int
		kind         string
	}{
		{"/normal", "modest", http.StatusServiceUnavailable, "overloaded"},
		{"/normal", "greedy", http.StatusTooManyRequests, "share"},
		{"/anything", "new", http.StatusServiceUnavailable, "overloaded"},
	} {
		r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, c.path, forbiddenBody{t})
		r.Header.Set("X-Tenant", c.tenant) // no Idempotency-Key: headers are checked only after admission
		recorder := httptest.NewRecorder()
		f.api.ServeHTTP(recorder, r)
		seconds, err := strconv.Atoi(recorder.Header().Get("Retry-After"))
		if recorder.Code != c.status || !strings.Contains(recorder.Body.String(), "urn:bank:"+c.kind) || err != nil || seconds < 1 {
			t.Errorf("tenant %s: got %d %v %s, want a rejection with Retry-After", c.tenant, recorder.Code, recorder.Header(), recorder.Body)
		}
	}
	if ran.Load() != 0 {
		t.Error("a rejected request was executed")
	}
	f.send(t, http.MethodGet, "/healthz", "", "X-Actor: stranger").expect(t, http.StatusOK, nil)
	f.send(t, http.MethodGet, "/problems", "").expect(t, http.StatusOK, nil)
	release()
	for range 3 {
		(<-waiting).expect(t, http.StatusOK, nil)
	}
	f.send(t, http.MethodPost, "/anything", `{}`, "Idempotency-Key: k").expect(t, http.StatusNoContent, nil)
	if s := gate.Stats(); s.Running != 0 || s.Waiting() != 0 {
		t.Errorf("slots were leaked: %+v", s)
	}
}

// A request from a critical caller evicts a normal request from the queue.
func TestCallerClassSetsPriority(t *testing.T) {
	t.Parallel()
	f, gate, release := newSaturatedFixture(t, 1)
	normal, critical := make(chan result, 1), make(chan result, 1)
	get := func(out chan result, headers ...string) {
		a, err := f.do(f.request(t, http.MethodGet, "/total", "", headers...))
		if err != nil {
			t.Error(err)
		}
		out <- a
	}
	go get(normal)
	waitForQueue(t, gate, 1)
	go get(critical, "X-Class: critical")
	(<-normal).expect(t, http.StatusServiceUnavailable, map[string]any{"type": "urn:bank:overloaded"})
	release()
	(<-critical).expect(t, http.StatusOK, nil)
}

// A request that waits for a token does not hold a slot.
func TestTokenWaitHoldsNoSlot(t *testing.T) {
	t.Parallel()
	gate, err := admission.New(admission.Config{MinConcurrency: 1, MaxConcurrency: 1, InitialConcurrency: 1})
	if err != nil {
		t.Fatal(err)
	}
	waits, resume := make(chan struct{}), make(chan struct{})
	f := newFixture(t, func(_ *fixture, c *commandhttp.Config) {
		c.Gate, c.Waiting = gate, 1
		c.Wait = func(ctx context.Context, _ eventstore.Token) error {
			waits <- struct{}{}
			select {
			case <-resume:
				return nil
			case <-ctx.Done():
				return ctx.Err()
			}
		}
	})
	waited := make(chan result, 1)
	go func() {
		a, err := f.do(f.request(t, http.MethodGet, "/total", "", "Consistency-Token: "+f.token(), "Prefer: wait=20"))
		if err != nil {
			t.Error(err)
		}
		waited <- a
	}()
	<-waits
	f.send(t, http.MethodGet, "/total", "").expect(t, http.StatusOK, nil)
	// Config.Waiting limits the number of waiting requests.
	a := f.send(t, http.MethodGet, "/total", "", "Consistency-Token: "+f.token())
	if a.expect(t, http.StatusServiceUnavailable, map[string]any{"type": "urn:bank:overloaded"}); !hasRetryAfter(a) {
		t.Errorf("got headers %v, want Retry-After", a.header)
	}
	close(resume)
	if a := <-waited; a.status != http.StatusOK || a.header.Get("Preference-Applied") != "wait=20" {
		t.Errorf("got %d %v, want 200 with wait=20 applied", a.status, a.header)
	}
	if s := gate.Stats(); s.Running != 0 {
		t.Errorf("slots were leaked: %+v", s)
	}
}

// Close interrupts requests that are waiting for a token.
func TestCloseInterruptsWaits(t *testing.T) {
	t.Parallel()
	waits := make(chan struct{})
	f := newFixture(t, func(_ *fixture, c *commandhttp.Config) {
		c.Wait = func(ctx context.Context, _ eventstore.Token) error {
			close(waits)
			<-ctx.Done()
			return &commandhttp.StaleError{Lag: commandhttp.Lag{Behind: 2, Working: true}}
		}
	})
	got := make(chan result, 1)
	go func() {
		a, err := f.do(f.request(t, http.MethodGet, "/total", "", "Consistency-Token: "+f.token(), "Prefer: wait=30"))
		if err != nil {
			t.Error(err)
		}
		got <- a
	}()
	<-waits
	f.api.Close()
	(<-got).expect(t, http.StatusServiceUnavailable, map[string]any{"detail": "the server is shutting down"})
	f.send(t, http.MethodGet, "/healthz", "").expect(t, http.StatusOK, nil)
}

// A gate on the bus admits a command only if the API has no gate of its own.
func TestCommandIsAdmittedOnce(t *testing.T) {
	t.Parallel()
	outer, err := admission.New(admission.Config{})
	if err != nil {
		t.Fatal(err)
	}
	inner, err := admission.New(admission.Config{})
	if err != nil {
		t.Fatal(err)
	}
	for gate, want := range map[*admission.Gate]uint64{outer: 0, nil: 1} {
		f := newFixture(t, func(_ *fixture, c *commandhttp.Config) { c.Gate = gate })
		f.busGate, f.handle = inner, failWith(nil)
		before := inner.Stats().Admitted
		f.send(t, http.MethodPost, "/anything", `{}`, "Idempotency-Key: k").expect(t, http.StatusNoContent, nil)
		if got := inner.Stats().Admitted - before; got != want {
			t.Errorf("the bus's gate admitted %d commands, want %d", got, want)
		}
	}
}

// The caller reaches the endpoint's functions, the command and the event metadata.
func TestCallerIsPropagated(t *testing.T) {
	t.Parallel()
	f := newFixture(t, nil)
	var seen commandhttp.Caller
	var metadata eventstore.Metadata
	var command bus.Command
	var hasTimeout bool
	commandhttp.Command(f.api, "POST /whoami", commandhttp.Endpoint[scripted]{
		NoBody: true, Class: admission.Critical,
		Fill: func(r *http.Request, _ *scripted) error { seen = commandhttp.CallerFrom(r.Context()); return nil },
	})
	f.handle = func(ctx context.Context, _ scripted) (bus.Reply, error) {
		metadata = eventstore.MetadataFrom(ctx)
		command, _ = bus.CommandFrom(ctx)
		_, hasTimeout = ctx.Deadline()
		return bus.Reply{}, nil
	}
	for _, c := range []struct{ actor, scope string }{
		{"ada/../b", "north/ada%2F..%2Fb"}, {strings.Repeat("a", 300), "sha256:"},
	} {
		f.send(t, http.MethodPost, "/whoami", "", "Idempotency-Key: k", "X-Tenant: north", "X-Actor: "+c.actor, "X-Class: bulk").
			expect(t, http.StatusNoContent, nil)
		if seen.Actor != c.actor || metadata.Tenant != "north" || metadata.Actor != c.actor || !strings.HasPrefix(command.Scope, c.scope) ||
			len(command.Scope) > 200 || command.Key != "k" || command.Class != admission.Bulk || !command.Deadline.IsZero() || !hasTimeout {
			t.Errorf("got caller %+v, metadata %+v and command %+v, want the values of the request's headers", seen, metadata, command)
		}
	}
	if outside := commandhttp.CallerFrom(t.Context()); outside.Actor != "" {
		t.Errorf("got caller %+v outside a request, want the zero value", outside)
	}
}
