package main

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/daybook-go/daybook/examples/ledger/api"
	"github.com/daybook-go/daybook/examples/shared/exampletest"
)

// longQueueWaitEnv is the environment variable that lets requests wait long in the admission queue. With the default
// wait of one second, only a machine that sends queueLength requests per second could fill the queue.
const longQueueWaitEnv = "LEDGER_TEST_PATIENT_QUEUE"

// Under overload, rejected requests get Retry-After and are not executed, and health checks still succeed. A caller
// with one request is admitted although another caller floods the server.
func TestOverloadShedsFairly(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	s, pool := newShell(t)
	s.env = []string{longQueueWaitEnv + "=1"}
	seen := newCheckingTransport(t)
	serving, c := s.serveChecked(t, seen)
	const flood = concurrency + queueLength + 8 // more than can run and queue together
	release := blockAppends(t, pool)
	var all sync.WaitGroup
	for i := range flood {
		all.Go(func() { c.postUntilCreated(t, fmt.Sprint("k", i), "greedy") })
	}
	ticker := time.NewTicker(5 * time.Millisecond)
	defer ticker.Stop()
	waitUntil := func(what string, done func() bool) {
		t.Helper()
		for deadline := time.Now().Add(runTimeout / 4); !done(); <-ticker.C {
			if time.Now().After(deadline) {
				t.Fatalf("timed out waiting until a request was %s", what)
			}
			// The flood holds every slot until release, so a check that needs one is rejected or never returns.
			ctx, cancel := context.WithTimeout(t.Context(), runTimeout/4)
			c.do(t, ctx, http.MethodGet, "/healthz", "").wantStatus(t, http.StatusOK, "")
			cancel()
		}
	}
	waitUntil("rejected with 503", func() bool { return seen.count("POST /entries 503") > 0 })
	all.Go(func() {
		if statuses := c.postUntilCreated(t, "k", "modest"); slices.Contains(statuses, http.StatusTooManyRequests) {
			t.Errorf("the modest caller got statuses %v, want no 429", statuses)
		}
	})
	waitUntil("rejected with 429", func() bool { return seen.count("POST /entries 429") > 0 })
	release()
	all.Wait()
	if got := countEntries(t, pool); got != flood+1 {
		t.Errorf("got %d entries, want %d", got, flood+1)
	}
	if n := strings.Count(serving.stderr.String(), "server overloaded"); n != 1 {
		t.Errorf("the server logged the overload %d times, want once:\n%s", n, serving.stderr)
	}
	if !strings.Contains(serving.stderr.String(), "atOnce=32") {
		t.Errorf("the server did not run 32 requests at once, so few share a commit:\n%s", serving.stderr)
	}
	t.Logf("responses: 201 %d times, 429 %d times, 503 %d times",
		seen.count("POST /entries 201"), seen.count("POST /entries 429"), seen.count("POST /entries 503"))
}

// postUntilCreated retries a post until it succeeds, without honoring Retry-After. It returns the status of every
// attempt.
func (c checkedClient) postUntilCreated(t *testing.T, key, name string) (statuses []int) {
	lunch := entryJSON("", "expenses:food:"+key, "assets:cash:"+key, "1.00")
	again := time.NewTicker(150 * time.Millisecond)
	defer again.Stop()
	for deadline := time.Now().Add(runTimeout); time.Now().Before(deadline); <-again.C {
		a := c.post(t, key, lunch, api.CallerHeader, name)
		statuses = append(statuses, a.status)
		switch a.status {
		case http.StatusCreated:
			if a.header.Get(api.ReplayedHeader) != "" {
				t.Errorf("a rejected command was executed: statuses %v, headers %v", statuses, a.header)
			}
			return statuses
		case http.StatusTooManyRequests:
			a.wantStatus(t, http.StatusTooManyRequests, "share")
		default:
			a.wantStatus(t, http.StatusServiceUnavailable, "overloaded")
		}
		if a.header.Get("Retry-After") == "" {
			t.Errorf("rejection lacks Retry-After: %v %s", a.header, a.text)
		}
	}
	t.Errorf("the post never succeeded: statuses %v", statuses)
	return statuses
}

// The server is killed during a request, before or after the commit. The client retries on another process, and the
// entry is stored once.
func TestRetryAfterServeCrash(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	for _, point := range []string{atWritten, atStored} {
		t.Run(point, func(t *testing.T) {
			t.Parallel()
			s, pool := newShell(t)
			victim, c := shell{url: s.url, env: []string{crashEnv(point, 1)}}.serve(t)
			lunch := entryJSON("", "expenses:food", "assets:cash", "4.00")
			if lost := c.postWithKey(t, "lunch", lunch); lost.status != 0 {
				t.Fatalf("got response %d %s, want a lost connection", lost.status, lost.text)
			}
			if !victim.wasKilled(t) {
				t.Fatal("the server was not killed")
			}
			stored := countEntries(t, pool)
			if point == atStored && stored != 1 {
				t.Errorf("got %d entries, want 1", stored)
			}
			_, again := s.serveChecked(t, newCheckingTransport(t))
			answer := again.post(t, "lunch", lunch)
			answer.wantStatus(t, http.StatusCreated, "")
			if replayed := answer.header.Get(api.ReplayedHeader) == "true"; replayed != (stored == 1) {
				t.Errorf("with %d stored entries, got %v %s; want a replay only if the entry was stored", stored, answer.header, answer.text)
			}
			if n := countEntries(t, pool); n != 1 {
				t.Errorf("got %d entries, want 1", n)
			}
			s.work(t)
			food := again.get(t, "/balances/expenses:food", api.TokenHeader, answer.header.Get(api.TokenHeader), "Prefer", "wait=20")
			if food.wantStatus(t, http.StatusOK, ""); len(food.body.Balances) != 1 || food.body.Balances[0].Amount != "4.00" {
				t.Errorf("got balances %s, want 4.00", food.text)
			}
		})
	}
}

// A worker is killed while it executes a command. Another worker finishes the operation without a second entry.
func TestAsyncCommandSurvivesWorkerCrash(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	s, pool := newShell(t)
	_, c := s.serveChecked(t, newCheckingTransport(t))
	accepted := c.post(t, "lunch", entryJSON("", "expenses:food", "assets:cash", "4.00"), "Prefer", "respond-async")
	accepted.wantStatus(t, http.StatusAccepted, "")
	ctx, cancel := context.WithTimeout(t.Context(), runTimeout)
	defer cancel()
	cmd, _, stderr := shell{url: s.url, env: []string{crashEnv(atStored, 1)}}.command(ctx, "work")
	if err := cmd.Run(); err == nil || cmd.ProcessState.ExitCode() != -1 {
		t.Fatalf("got error %v, want the worker to be killed:\n%s", err, stderr)
	}
	if n := countEntries(t, pool); n != 1 {
		t.Errorf("got %d entries, want 1", n)
	}
	if op := c.get(t, accepted.header.Get("Location")); op.body.State == "done" {
		t.Errorf("got operation %s, want it unfinished", op.text)
	}
	s.work(t)
	op := c.get(t, accepted.header.Get("Location"), "Prefer", "wait=20")
	if op.wantStatus(t, http.StatusOK, ""); op.body.State != "done" || op.body.Result.Key == "" {
		t.Errorf("got operation %s, want state done and a result", op.text)
	}
	if n := countEntries(t, pool); n != 1 {
		t.Errorf("got %d entries, want 1", n)
	}
}
