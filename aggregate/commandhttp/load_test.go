package commandhttp_test

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/daybook-go/daybook/aggregate/admission"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/aggregate/commandhttp"
)

// Clients send up to three concurrent copies of each withdrawal, and retry after rejections. Each withdrawal takes
// effect once, and all its copies get the same response.
func TestConcurrentRetriesTakeEffectOnce(t *testing.T) {
	t.Parallel()
	gate, err := admission.New(admission.Config{MinConcurrency: 2, MaxConcurrency: 2, InitialConcurrency: 2, Queue: 4})
	if err != nil {
		t.Fatal(err)
	}
	f := newFixture(t, func(_ *fixture, c *commandhttp.Config) { c.Gate = gate }, bus.TellIfRunning())
	const accounts, clients, each = 3, 16, 12
	for i := range accounts {
		f.openFunded(t, fmt.Sprint(i))
	}
	f.server.Client().Transport.(*http.Transport).MaxIdleConnsPerHost = 3 * clients
	var (
		mu    sync.Mutex
		taken [accounts]int64
		sent  int
		wait  sync.WaitGroup
	)
	for client := range clients {
		wait.Go(func() {
			random := rand.New(rand.NewPCG(7, uint64(client)))
			for n := range each {
				account, cents, copies := random.IntN(accounts), 1+random.Int64N(3), 1+random.IntN(3)
				results := make([]result, copies)
				var all sync.WaitGroup
				for i := range copies {
					all.Go(func() { results[i] = f.withdrawWithRetries(t, account, cents, fmt.Sprintf("%d-%d", client, n)) })
				}
				all.Wait()
				for _, a := range results {
					if a.status != results[0].status || a.text != results[0].text {
						t.Errorf("one key got two different responses: %d %s and %d %s", results[0].status, results[0].text, a.status, a.text)
					}
				}
				mu.Lock()
				sent++
				if results[0].status == http.StatusCreated {
					taken[account] += cents
				} else if results[0].status != http.StatusUnprocessableEntity {
					t.Errorf("got %d %s, want 201 or 422", results[0].status, results[0].text)
				}
				mu.Unlock()
			}
		})
	}
	wait.Wait()
	for i := range accounts {
		if a := f.load(t, fmt.Sprint(i)); a.State.Balance != 100-taken[i] || a.State.Balance < 0 {
			t.Errorf("account %d: got balance %d, want 100 - %d", i, a.State.Balance, taken[i])
		}
	}
	if s := gate.Stats(); sent != clients*each || s.Running != 0 || s.Waiting() != 0 {
		t.Errorf("got %d withdrawals and stats %+v, want all sent and an empty gate", sent, s)
	}
}

// withdrawWithRetries sends a withdrawal until it gets a final response.
func (f *fixture) withdrawWithRetries(t *testing.T, account int, cents int64, key string) (a result) {
	path, body := fmt.Sprintf("/accounts/%d/withdrawals", account), fmt.Sprintf(`{"cents":%d}`, cents)
	for range 2000 {
		var err error
		if a, err = f.do(f.request(t, http.MethodPost, path, body, "Idempotency-Key: "+key)); err != nil {
			t.Error(err)
			return a
		}
		switch a.status {
		case http.StatusConflict, http.StatusTooManyRequests, http.StatusServiceUnavailable:
			if !hasRetryAfter(a) {
				t.Errorf("got %d %v, want Retry-After", a.status, a.header)
			}
			select {
			case <-time.After(time.Duration(1+rand.IntN(5)) * time.Millisecond): // Retry-After would make the test too slow
			case <-t.Context().Done():
				return a
			}
		default:
			return a
		}
	}
	t.Error("no final response after 2000 attempts")
	return a
}

// With Expect: 100-continue, the client of a rejected request never has to send the body.
func TestExpectContinue(t *testing.T) {
	t.Parallel()
	f, gate, release := newSaturatedFixture(t, 1)
	first := make(chan struct{})
	go func() {
		defer close(first)
		if _, err := f.do(f.request(t, http.MethodGet, "/total", "", "X-Class: critical")); err != nil {
			t.Error(err)
		}
	}()
	waitForQueue(t, gate, 1)
	post := func(key string) (net.Conn, *bufio.Reader, string) {
		conn, err := (&net.Dialer{}).DialContext(t.Context(), "tcp", f.server.Listener.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { conn.Close() })
		if _, err := io.WriteString(conn, "POST /anything HTTP/1.1\r\nHost: x\r\nContent-Type: application/json\r\n"+
			"Idempotency-Key: "+key+"\r\nContent-Length: 2\r\nExpect: 100-continue\r\n\r\n"); err != nil {
			t.Fatal(err)
		}
		reader := bufio.NewReader(conn)
		line, err := reader.ReadString('\n')
		if err != nil {
			t.Fatal(err)
		}
		return conn, reader, line
	}
	if _, _, line := post("a"); !strings.HasPrefix(line, "HTTP/1.1 503") {
		t.Errorf("got status line %q, want 503", line)
	}
	release()
	<-first
	f.handle = failWith(nil)
	conn, reader, line := post("b")
	if !strings.HasPrefix(line, "HTTP/1.1 100") {
		t.Errorf("got status line %q, want 100", line)
	}
	if _, err := io.WriteString(conn, "{}"); err != nil {
		t.Fatal(err)
	}
	_, _ = reader.ReadString('\n') // the empty line
	if line, err := reader.ReadString('\n'); err != nil || !strings.HasPrefix(line, "HTTP/1.1 204") {
		t.Errorf("got status line %q, %v, want 204", line, err)
	}
}

// BenchmarkCommand compares a command sent through the API with one sent directly to the bus.
func BenchmarkCommand(b *testing.B) {
	f := newFixture(b, nil)
	f.handle = func(context.Context, scripted) (bus.Reply, error) { return bus.Reply{Result: 1}, nil }
	b.Run("bus", func(b *testing.B) {
		for b.Loop() {
			if _, err := f.bus.Send(b.Context(), scripted{}); err != nil {
				b.Fatal(err)
			}
		}
	})
	b.Run("api", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			r := httptest.NewRequest(http.MethodPost, "/anything", strings.NewReader(`{"secret":"x"}`))
			r.Header.Set("Content-Type", "application/json")
			r.Header.Set(commandhttp.KeyHeader, `"k"`)
			recorder := httptest.NewRecorder()
			if f.api.ServeHTTP(recorder, r); recorder.Code != http.StatusOK {
				b.Fatal(recorder.Body)
			}
		}
	})
}

// A client that does not read its response does not hold a slot.
func TestSlowReaderHoldsNoSlot(t *testing.T) {
	t.Parallel()
	gate, err := admission.New(admission.Config{MinConcurrency: 1, MaxConcurrency: 1, InitialConcurrency: 1})
	if err != nil {
		t.Fatal(err)
	}
	f := newFixture(t, func(_ *fixture, c *commandhttp.Config) { c.Gate = gate })
	loaded := make(chan struct{})
	commandhttp.Query(f.api, "GET /large", commandhttp.Read[string]{
		SQLReads: commandhttp.NoSQL,
		Load: func(context.Context, *http.Request) (string, error) {
			close(loaded)
			return strings.Repeat("x", 16<<20), nil
		},
	})
	conn, err := (&net.Dialer{}).DialContext(t.Context(), "tcp", f.server.Listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if _, err := io.WriteString(conn, "GET /large HTTP/1.1\r\nHost: x\r\n\r\n"); err != nil {
		t.Fatal(err)
	}
	<-loaded
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	for gate.Stats().Running > 0 {
		select {
		case <-tick.C:
		case <-ctx.Done():
			t.Fatal("the slot was not released")
		}
	}
	f.send(t, http.MethodGet, "/total", "").expect(t, http.StatusOK, nil)
}
