package main

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"os"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/examples/ledger/api"
)

// daemon is a long-running ledger process.
type daemon struct {
	process   *os.Process
	readyLine string // the line that announced readiness
	stdout    *output
	stderr    *output
	ended     chan struct{}
	code      int
}

// output collects a process's output. It is safe for concurrent use.
type output struct {
	mu   sync.Mutex
	text strings.Builder
	grew chan struct{}
}

func newOutput() *output { return &output{grew: make(chan struct{})} }

func (o *output) Write(p []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	close(o.grew)
	o.grew = make(chan struct{})
	return o.text.Write(p)
}

func (o *output) snapshot() (text string, grew <-chan struct{}) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.text.String(), o.grew
}

func (o *output) String() string {
	text, _ := o.snapshot()
	return text
}

// start starts the program and waits until it prints a line that contains readyText.
func (s shell) start(t *testing.T, readyText string, args ...string) *daemon {
	t.Helper()
	// The test's context would be canceled before the cleanup stops the process.
	ctx, cancel := context.WithCancel(context.Background())
	cmd, _, _ := s.command(ctx, args...)
	d := &daemon{stdout: newOutput(), stderr: newOutput(), ended: make(chan struct{})}
	cmd.Stdout, cmd.Stderr = d.stdout, d.stderr
	if err := cmd.Start(); err != nil {
		cancel()
		t.Fatal(err)
	}
	d.process = cmd.Process
	go func() {
		defer close(d.ended)
		defer cancel()
		_ = cmd.Wait() // the exit code is checked instead
		d.code = cmd.ProcessState.ExitCode()
	}()
	t.Cleanup(func() {
		_ = d.process.Kill() // fails only if the process has already exited
		<-d.ended
	})
	d.readyLine = d.waitFor(t, d.stdout, readyText)
	return d
}

// waitFor waits for the first line of in that contains words, and returns it.
func (d *daemon) waitFor(t *testing.T, in *output, words string) string {
	t.Helper()
	deadline := time.After(runTimeout / 4)
	for {
		text, grew := in.snapshot()
		for line := range strings.Lines(text) {
			if strings.Contains(line, words) {
				return strings.TrimSpace(line)
			}
		}
		select {
		case <-grew:
		case <-d.ended:
			t.Fatalf("program exited with code %d before printing %q:\n%s%s", d.code, words, d.stdout, d.stderr)
		case <-deadline:
			t.Fatalf("timed out waiting for a line with %q:\n%s%s", words, d.stdout, d.stderr)
		}
	}
}

// stop sends SIGTERM and checks that the program exits cleanly.
func (d *daemon) stop(t *testing.T) {
	t.Helper()
	if err := d.process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	select {
	case <-d.ended:
	case <-time.After(runTimeout / 4):
		t.Fatalf("program did not exit after SIGTERM:\n%s", d.stderr)
	}
	if d.code != 0 {
		t.Errorf("program exited after SIGTERM with code %d, want 0:\n%s", d.code, d.stderr)
	}
	if shutdownTimeout > 2*time.Second {
		t.Errorf("a shutdown waits %s for requests, want at most 2 s", shutdownTimeout)
	}
}

// wasKilled waits for the program to exit and reports whether a signal killed it.
func (d *daemon) wasKilled(t *testing.T) bool {
	t.Helper()
	select {
	case <-d.ended:
		return d.code == -1
	case <-time.After(runTimeout / 4):
		return false
	}
}

// client is an HTTP client for "ledger serve".
type client struct{ url string }

func (s shell) serve(t *testing.T) (*daemon, client) {
	t.Helper()
	d := s.start(t, "serving ", "serve", "--listen", "127.0.0.1:0")
	return d, client{strings.TrimPrefix(d.readyLine, "serving ")}
}

func (s shell) work(t *testing.T) *daemon {
	t.Helper()
	return s.start(t, "working: ", "work")
}

// reply is a response to a client, with its JSON body decoded.
type reply struct {
	status int
	header http.Header
	text   string
	body   struct {
		Key      string
		Balances []struct{ Account, Amount, Commodity string }
		Behind   int64
		Working  *bool
		State    string
	}
}

func (r reply) token() string { return r.header.Get(api.TokenHeader) }

// balance returns the amount of the reply's only balance, or "" unless there is exactly one.
func (r reply) balance() string {
	if len(r.body.Balances) != 1 {
		return ""
	}
	return r.body.Balances[0].Amount
}

// do sends a request. headers alternates names and values. The status is 0 if the connection failed.
func (c client) do(t *testing.T, method, path, body string, headers ...string) reply {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), method, c.url+path, strings.NewReader(body))
	if err != nil {
		t.Error(err)
		return reply{}
	}
	for i := 0; i < len(headers); i += 2 {
		r.Header.Set(headers[i], headers[i+1])
	}
	response, err := http.DefaultClient.Do(r)
	if err != nil {
		return reply{text: err.Error()}
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil {
		return reply{text: err.Error()}
	}
	out := reply{status: response.StatusCode, header: response.Header, text: string(text)}
	if err := json.Unmarshal(text, &out.body); err != nil {
		t.Errorf("%s %s: %v in %q", method, path, err, text)
	}
	return out
}

// post posts an entry with a new idempotency key.
func (c client) post(t *testing.T, body string) reply {
	t.Helper()
	return c.postWithKey(t, uuid.NewString(), body)
}

func (c client) postWithKey(t *testing.T, key, body string) reply {
	t.Helper()
	return c.do(t, http.MethodPost, "/entries", body, "Content-Type", "application/json", api.KeyHeader, key)
}

func (c client) read(t *testing.T, path, token string, headers ...string) reply {
	t.Helper()
	return c.do(t, http.MethodGet, path, "", append(headers, api.TokenHeader, token)...)
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}
