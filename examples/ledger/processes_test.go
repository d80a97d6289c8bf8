package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/examples/ledger/api"
	"github.com/daybook-go/daybook/examples/shared/exampletest"
)

// entryJSON returns the JSON of an entry that moves an amount between two accounts.
func entryJSON(key, to, from, amount string) string {
	return fmt.Sprintf(`{"key":%q,"date":"2025-01-31","description":"Lunch","postings":[
		{"account":%q,"amount":%q,"commodity":"EUR"},{"account":%q,"amount":"-%s","commodity":"EUR"}]}`, key, to, amount, from, amount)
}

// One process serves requests while another updates the read models. A read always includes the write of its token.
func TestServeAndWork(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	s, pool := newShell(t)
	worker := s.work(t)
	serving, c := s.serve(t)
	const writers = 4
	rounds := 3 + exampletest.N(22)
	sum, sumWithExtra := fmt.Sprintf("%d.00", rounds), fmt.Sprintf("%d.50", rounds) // each writer's total, and writer 0's after its extra post
	first, last := make([]string, writers), make([]string, writers)
	var all sync.WaitGroup
	for i := range writers {
		all.Go(func() {
			food, cash := fmt.Sprintf("expenses:food:%d", i), fmt.Sprintf("assets:cash:%d", i)
			for round := 1; round <= rounds; round++ {
				posted := c.post(t, entryJSON(fmt.Sprintf("%d-%d", i, round), food, cash, "1.00"))
				shown := c.read(t, "/balances/"+food, posted.token(), "Prefer", "wait=20")
				if posted.status != http.StatusCreated || shown.status != http.StatusOK || shown.balance() != fmt.Sprintf("%d.00", round) {
					t.Errorf("writer %d, round %d: posted %d %s, shown %d %s", i, round, posted.status, posted.text, shown.status, shown.text)
					return
				}
				if round == 1 {
					first[i] = posted.token()
				}
				last[i] = posted.token()
			}
		})
	}
	all.Wait()
	if t.Failed() {
		t.FailNow()
	}
	if n := countEvents(t, pool); n != writers*(2+3*rounds) {
		t.Errorf("got %d events, want %d", n, writers*(2+3*rounds))
	}

	worker.stop(t)
	posted := c.post(t, entryJSON("alone", "expenses:food:0", "assets:cash:0", "0.50"))
	late := c.read(t, "/balances/expenses:food:0?wait=0", posted.token()) // a zero wait finishes its first query, however slow
	if late.status != http.StatusServiceUnavailable || late.header.Get("Retry-After") == "" || late.body.Behind < 1 || late.body.Working == nil || *late.body.Working {
		t.Errorf("without a worker: got %d %v %s, want 503 with the lag", late.status, late.header, late.text)
	}
	stale := c.read(t, "/balances/expenses:food:0?wait=0", posted.token(), "Prefer", "handling=lenient")
	if stale.status != http.StatusOK || stale.balance() != sum || stale.header.Get("Preference-Applied") != "handling=lenient" || stale.header.Get(api.LagHeader) == "" {
		t.Errorf("lenient read: got %d %v %s, want the stale balance", stale.status, stale.header, stale.text)
	}
	if old := c.read(t, "/balances/expenses:food:0", last[0]); old.status != http.StatusOK || old.balance() != sum {
		t.Errorf("read with an older token: got %d %s, want the old balance", old.status, old.text)
	}

	// A waiting read completes when a worker starts.
	waiting := make(chan reply, 1)
	go func() { waiting <- c.read(t, "/balances/expenses:food:0?wait=30", posted.token()) }()
	again := s.work(t)
	if r := <-waiting; r.status != http.StatusOK || r.balance() != sumWithExtra {
		t.Errorf("after the worker restarted: got %d %s, want the new balance", r.status, r.text)
	}

	serving.stop(t)
	serving, c = s.serve(t)
	for i, token := range append(first, last...) {
		want := map[bool]string{true: sumWithExtra, false: sum}[i%writers == 0]
		if r := c.read(t, fmt.Sprintf("/balances/expenses:food:%d", i%writers), token); r.status != http.StatusOK || r.balance() != want {
			t.Errorf("token %d after the restart: %d %s", i, r.status, r.text)
		}
	}
	serving.stop(t)
	again.stop(t)
	password := pool.Config().ConnConfig.Password // empty under trust authentication
	for name, d := range map[string]*daemon{"work": worker, "work again": again, "serve": serving} {
		out, _ := d.stdout.snapshot()
		if strings.Count(out, "\n") != 1 {
			t.Errorf("%s printed more than its ready line:\n%s", name, out)
		}
		if text := out + d.stderr.String(); strings.Contains(text, "Lunch") || strings.Contains(text, "expenses") || password != "" && strings.Contains(text, password) {
			t.Errorf("%s leaked posted data or the password:\n%s", name, text)
		}
	}
}

// A waiting read does not delay shutdown, and gets 503 with Retry-After.
func TestServeStopsDuringWaitingRead(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	s, _ := newShell(t)
	serving, c := s.serve(t)
	posted := c.post(t, entryJSON("1", "expenses:food", "assets:cash", "1.00"))
	waiting := make(chan reply, 1)
	go func() { waiting <- c.read(t, "/balances?wait=30", posted.token()) }()
	for range 100 { // give the read time to reach the server
		c.do(t, http.MethodGet, "/healthz", "")
	}
	serving.stop(t)
	if r := <-waiting; r.status != http.StatusServiceUnavailable || r.header.Get("Retry-After") == "" {
		t.Errorf("waiting read: got %d %s, want 503 with Retry-After", r.status, r.text)
	}
}

// A post that is blocked in the database does not delay shutdown.
func TestServeStopsDuringBlockedPost(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	s, pool := newShell(t)
	serving, c := s.serve(t)
	tx, err := pool.Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = tx.Rollback(context.Background()) }() // the test's context may have ended
	if _, err := tx.Exec(t.Context(), "LOCK TABLE daybook.events IN EXCLUSIVE MODE"); err != nil {
		t.Fatal(err)
	}
	hangs := make(chan reply, 1)
	go func() { hangs <- c.post(t, entryJSON("1", "expenses:food", "assets:cash", "1.00")) }()
	const waiting = "SELECT EXISTS (SELECT FROM pg_locks WHERE NOT granted AND database = (SELECT oid FROM pg_database WHERE datname = current_database()))"
	ticker := time.NewTicker(5 * time.Millisecond)
	defer ticker.Stop()
	for hung := false; !hung; <-ticker.C {
		if err := pool.QueryRow(t.Context(), waiting).Scan(&hung); err != nil {
			t.Fatal(err)
		}
	}
	serving.stop(t)
	if r := <-hangs; r.status != 0 && (r.status != http.StatusServiceUnavailable || r.header.Get("Retry-After") == "") {
		t.Errorf("blocked post: got %d %s, want 503 with Retry-After or a closed connection", r.status, r.text)
	}
}

func TestServeRejectsInvalidAddress(t *testing.T) {
	t.Parallel()
	s := shell{url: "postgres://127.0.0.1:1/none"} // serve fails before it connects
	for _, address := range []string{"127.0.0.1", "127.0.0.1:http:80", "192.0.2.1:8080"} {
		if r := s.run(t, "serve", "--listen", address); r.code != 1 || !strings.Contains(r.stderr, "such as 127.0.0.1:8080") {
			t.Errorf("%s: %d %s", address, r.code, r.stderr)
		}
	}
}

// pipelineCrashPoints maps each crash point of the relay and the projections to the occurrences at which to crash. A
// late occurrence needs a long journal, because a slow process handles more events per batch.
var pipelineCrashPoints = map[string][]int{
	atPublished: {3, 1, 25}, atCheckpointSent: {3, 1, 25}, atCheckpointSaved: {3, 1, 25},
	atBatchSent: {5, 1, 25}, atBatchPartResult: {5, 1, 25}, atBatchCommitted: {5, 1, 25},
}

func journalFor(t *testing.T, nth int) string {
	t.Helper()
	if nth > 5 {
		return longJournal(t)
	}
	return bundledSample(t).journal
}

// The worker is killed during an import, and the importing process takes over the relay and the projections.
func TestKillWorker(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	for point, nths := range pipelineCrashPoints {
		for _, nth := range nths[:exampletest.N(len(nths))] {
			t.Run(fmt.Sprintf("%s %d", point, nth), func(t *testing.T) {
				t.Parallel()
				path := journalFor(t, nth)
				s, pool := newShell(t)
				victim := shell{url: s.url, env: []string{crashEnv(point, nth)}}.work(t)
				s.mustRun(t, "import", oneByOne, path)
				if !victim.wasKilled(t) {
					t.Fatalf("the worker was not killed")
				}
				audit(t, s, pool, path)
			})
		}
	}
}

// PostgreSQL is killed when the worker reaches each crash point. The worker survives.
func TestKillPostgresAtEveryPoint(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	for point, nths := range pipelineCrashPoints {
		for _, nth := range nths[:exampletest.N(len(nths))] {
			t.Run(fmt.Sprintf("%s %d", point, nth), func(t *testing.T) {
				t.Parallel()
				path := journalFor(t, nth)
				server, s, pool := newDurableServer(t)
				requestFile := filepath.Join(t.TempDir(), "kill-request")
				armed := shell{url: s.url, env: []string{crashEnv(point, nth), crashServerEnv + "=" + requestFile}}
				worker := armed.work(t)
				killed := make(chan error, 1)
				go func() { killed <- killOnRequest(t, server, requestFile) }()
				r := s.run(t, "import", oneByOne, path)
				if err := <-killed; err != nil {
					t.Fatal(err)
				}
				if r.code != 0 && !strings.Contains(r.stderr, "run the same command again") {
					t.Errorf("import: got exit code %d without advice to run it again:\n%s", r.code, r.stderr)
				}
				s.mustRun(t, "import", path)
				audit(t, s, pool, path)
				worker.stop(t)
				out, _ := worker.stdout.snapshot()
				t.Logf("import exit code %d; worker output:\n%s", r.code, out)
			})
		}
	}
}

// newDurableServer starts a private PostgreSQL server with fsync on, for tests that kill it.
func newDurableServer(t *testing.T) (*exampletest.Server, shell, *pgxpool.Pool) {
	t.Helper()
	server := exampletest.StartServer(t)
	pool, err := pgxpool.New(t.Context(), server.URL())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(pool.Close)
	return server, shell{url: server.URL()}, pool
}

// killOnRequest waits until requestFile exists and kills the server. It then removes the file, which releases the
// requesting process, and restarts the server.
func killOnRequest(t *testing.T, server *exampletest.Server, requestFile string) error {
	t.Helper()
	ticker := time.NewTicker(time.Millisecond)
	defer ticker.Stop()
	for deadline := time.Now().Add(runTimeout / 2); !exists(requestFile); <-ticker.C {
		if time.Now().After(deadline) {
			return errors.New("timed out waiting for the request to kill PostgreSQL")
		}
	}
	if err := server.Kill(); err != nil {
		return err
	}
	if err := os.Remove(requestFile); err != nil {
		return err
	}
	return restart(t, server)
}

// restart restarts a killed server. It retries, because the old server's processes may linger briefly.
func restart(t *testing.T, server *exampletest.Server) error {
	t.Helper()
	ticker := time.NewTicker(200 * time.Millisecond)
	defer ticker.Stop()
	for attempt := 1; ; attempt++ {
		err := server.Restart(t.Context())
		if err == nil || attempt == 20 {
			return err
		}
		t.Log(err)
		<-ticker.C
	}
}

// waitingLogLine returns the text that a worker logs when the named consumer starts waiting.
func waitingLogLine(part string) string {
	return `level=WARN msg="consumer waiting" consumer=` + part + " "
}

// consumerStatePattern matches the log line for a state change of a consumer or a relay segment.
var consumerStatePattern = regexp.MustCompile(`msg="consumer (\w+)" consumer=(\S+ version=\d+(?: segment=\d+)?)`)

// During a database outage, the server and the worker log each state change once. Both recover afterwards.
func TestDatabaseOutage(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	server, s, _ := newDurableServer(t)
	worker := s.work(t)
	serving, c := s.serve(t)
	before := c.post(t, entryJSON("1", "expenses:food", "assets:cash", "1.00"))
	if err := server.Kill(); err != nil {
		t.Fatal(err)
	}
	if r := c.do(t, http.MethodGet, "/readyz", ""); r.status != http.StatusServiceUnavailable || r.body.State != "unreachable" {
		t.Errorf("/readyz: got %d %s, want 503 unreachable", r.status, r.text)
	}
	lunch := entryJSON("", "expenses:food", "assets:cash", "1.00")
	duringOutage := c.postWithKey(t, "lunch", lunch)
	if duringOutage.status != http.StatusServiceUnavailable || duringOutage.header.Get("Retry-After") == "" {
		t.Errorf("post: got %d %v %s, want 503 with Retry-After", duringOutage.status, duringOutage.header, duringOutage.text)
	}
	if r := c.read(t, "/balances", before.token()); r.status != http.StatusServiceUnavailable {
		t.Errorf("read: got %d %s, want 503", r.status, r.text)
	}
	if r := c.do(t, http.MethodGet, "/healthz", ""); r.status != http.StatusOK {
		t.Errorf("/healthz: got %d %s, want 200", r.status, r.text)
	}
	for _, part := range []string{"outbox-relay", "balances", "movements", "entries", "postings", "commands"} {
		worker.waitFor(t, worker.stderr, waitingLogLine(part))
	}
	if err := restart(t, server); err != nil {
		t.Fatal(err)
	}
	// Retries with the same idempotency key post the entry once.
	after := c.postWithKey(t, "lunch", lunch)
	for range 3 {
		after = c.postWithKey(t, "lunch", lunch)
	}
	if r := c.read(t, "/balances/expenses:food?wait=30", after.token()); r.status != http.StatusOK || r.balance() != "2.00" {
		t.Errorf("after the outage: post got %d %s, read got %d %s; want a balance of 2.00", after.status, after.text, r.status, r.text)
	}
	// The pool discovers its broken idle connections one at a time, as they are used.
	again := time.NewTicker(20 * time.Millisecond)
	defer again.Stop()
	for attempt := 1; ; attempt++ {
		r := c.do(t, http.MethodGet, "/readyz", "")
		if r.status == http.StatusOK {
			break
		}
		if attempt == 100 {
			t.Fatalf("/readyz: got %d %s, want 200", r.status, r.text)
		}
		<-again.C
	}
	serving.stop(t)
	worker.stop(t)
	states := map[string]string{}
	for _, m := range consumerStatePattern.FindAllStringSubmatch(worker.stderr.String(), -1) {
		if states[m[2]] == m[1] {
			t.Errorf("%s logged state %s twice in a row", m[2], m[1])
		}
		states[m[2]] = m[1]
	}
	// A consumer may hit several broken connections in a row.
	if n := strings.Count(worker.stderr.String(), "\n"); n > 60 {
		t.Errorf("the worker logged %d lines, want at most 60", n)
	}
	for _, line := range []string{`level=WARN msg="not ready" state=unreachable reason=`, "level=INFO msg=ready "} {
		if n := strings.Count(serving.stderr.String(), line); n != 1 {
			t.Errorf("the server logged %d lines with %q, want 1:\n%s", n, line, serving.stderr)
		}
	}
	if out := worker.stdout.String(); out != worker.readyLine+"\n" {
		t.Errorf("the worker printed more than its ready line:\n%s", out)
	}
	t.Logf("worker log:\n%s", worker.stderr)
}
