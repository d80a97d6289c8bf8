package main

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"os"
	osexec "os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/examples/shared/database"
	"github.com/daybook-go/daybook/examples/shared/exampletest"
)

// commandVariable makes the test binary run that command of the shop.
const commandVariable = "MOVING_TEST_COMMAND"

func TestMain(m *testing.M) {
	if command := os.Getenv(commandVariable); command == "" {
		m.Run()
	} else if err := start(daybook.Config{Lease: 2 * time.Second}, strings.Fields(command)); err != nil {
		fmt.Fprintf(os.Stderr, "moving %s: %v\n", command, err)
		os.Exit(1)
	}
}

// site runs the shop's commands as processes.
type site struct {
	*testing.T
	pool   *pgxpool.Pool
	keyset string
}

type process struct {
	cmd   *osexec.Cmd
	lines *bufio.Scanner
}

func (s site) start(command string) process {
	s.Helper()
	executable, err := os.Executable()
	exampletest.Check(s, err)
	ctx, cancel := context.WithTimeout(s.Context(), 10*time.Minute)
	cmd := osexec.CommandContext(ctx, executable)
	cmd.Env = append(os.Environ(), commandVariable+"="+command, "DAYBOOK_SERVER_ANNOUNCED=1",
		database.Variable+"="+exampletest.URL(s.pool), privacy.KeysetEnv+"="+s.keyset)
	cmd.Stderr = s.Output()
	out, err := cmd.StdoutPipe()
	exampletest.Check(s, err)
	exampletest.Check(s, cmd.Start())
	p := process{cmd, bufio.NewScanner(out)}
	s.Cleanup(func() { p.kill(); cancel() })
	return p
}

func (p process) kill() {
	_ = p.cmd.Process.Kill() // both calls fail if the process has ended
	_ = p.cmd.Wait()
}

func (s site) firstLine(p process) string {
	s.Helper()
	if !p.lines.Scan() {
		s.Fatalf("the process has printed nothing: %v", p.cmd.Wait())
	}
	return p.lines.Text()
}

// wait logs the last line of a process, and returns its result.
func (s site) wait(p process) error {
	var last string
	for p.lines.Scan() {
		last = p.lines.Text()
	}
	if last != "" {
		s.Log(last)
	}
	return p.cmd.Wait()
}

func (s site) run(command string) error { return s.wait(s.start(command)) }

func (s site) do(command string) {
	s.Helper()
	if err := s.run(command); err != nil {
		s.Fatalf("%s: %v", command, err)
	}
}

// killSwitch kills a switch that is waiting for an open write, and then repeats it.
func (s site) killSwitch(to phase) {
	s.Helper()
	tx, err := s.pool.Begin(s.Context())
	exampletest.Check(s, err)
	defer tx.Rollback(s.Context())
	var before phase
	exampletest.Check(s, tx.QueryRow(s.Context(), "SELECT phase FROM move").Scan(&before))
	p := s.start("phase " + string(to))
	exampletest.Eventually(s, "the switch waits", func() bool {
		return exampletest.QueryValue[bool](s, s.pool, `SELECT EXISTS (SELECT FROM pg_locks l JOIN pg_database d ON d.oid = l.database
			WHERE datname = current_database() AND relation = 'move'::regclass AND mode = 'AccessExclusiveLock' AND NOT granted)`)
	})
	p.kill()
	exampletest.Check(s, tx.Rollback(s.Context()))
	if now := exampletest.QueryValue[phase](s, s.pool, "SELECT phase FROM move"); now != before {
		s.Fatalf("the killed switch has changed the phase from %s to %s", before, now)
	}
	s.do("phase " + string(to))
}

// traffic sends requests to two servers, and keeps a tally from their responses alone.
type traffic struct {
	site
	servers [2]process
	urls    [2]atomic.Pointer[string]
	keys    atomic.Int64
	done    atomic.Int64 // successful writes
	cut     atomic.Int64 // attempts without a response
	faults  atomic.Int64 // responses with status 500 or 503

	mu    sync.Mutex
	tally map[string]Customer
}

func (tr *traffic) serve(i int) {
	tr.servers[i] = tr.start("serve 127.0.0.1:0")
	tr.urls[i].Store(new(strings.TrimPrefix(tr.firstLine(tr.servers[i]), "serving ")))
}

// send repeats a request on alternating servers until one of them decides it. The status is 0 if none does.
func (tr *traffic) send(key int64, method, path, form string) (status int, body []byte) {
	ctx, cancel := context.WithTimeout(tr.Context(), time.Minute)
	defer cancel()
	for attempt := key; ctx.Err() == nil; attempt++ {
		url := tr.urls[attempt%2].Load()
		if url == nil {
			continue
		}
		r, _ := http.NewRequestWithContext(ctx, method, *url+path, strings.NewReader(form))
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
		r.Header.Set("Idempotency-Key", fmt.Sprint(key))
		response, err := http.DefaultClient.Do(r)
		if err == nil {
			body, err = io.ReadAll(response.Body)
			response.Body.Close()
		}
		switch {
		case err != nil:
			tr.cut.Add(1)
		case response.StatusCode >= http.StatusInternalServerError:
			tr.faults.Add(1)
		default:
			return response.StatusCode, body
		}
	}
	return 0, nil
}

// write sends one random write for a customer of ids, which no other goroutine changes. All goroutines compete for
// addresses: for those that the first rows have or had, and for some that are free at first.
func (tr *traffic) write(random *rand.Rand, ids *[]string) {
	id := (*ids)[random.IntN(len(*ids))]
	tr.mu.Lock()
	c := tr.tally[id]
	tr.mu.Unlock()
	key := tr.keys.Add(1)
	email, want := fmt.Sprintf("new%d@example.com", key), http.StatusOK
	contested := random.IntN(2) == 0
	if contested {
		email = fmt.Sprintf("%d@example.com", random.IntN(300)-100)
	}
	var path, form string
	switch random.IntN(5) {
	case 0:
		c = Customer{email, fmt.Sprint("Person", key), 0}
		path, form = "/customers", "email="+email+"&name="+c.Name
	case 1, 2:
		c.Email = email
		path, form = "/customers/"+id+"/email", "email="+email
	default:
		cents := random.Int64N(300) - 150
		if c.Credit += cents; c.Credit < 0 {
			want = http.StatusUnprocessableEntity
		}
		path, form, contested = "/customers/"+id+"/credit", fmt.Sprint("cents=", cents), false
	}
	status, body := tr.send(key, "POST", path, form)
	if status != want && !(contested && status == http.StatusConflict) {
		tr.Errorf("%s %s: %d %s, want %d", path, form, status, body, want)
	}
	if status != http.StatusOK {
		return
	}
	if path == "/customers" {
		id = strings.Trim(string(body), "\"\n")
		*ids = append(*ids, id)
	}
	if key%4 == 0 { // as if the response had been lost
		if status, again := tr.send(key, "POST", path, form); status != http.StatusOK || string(again) != string(body) {
			tr.Errorf("the retry of %s %s: %d %s, want %s", path, form, status, again, body)
		}
	}
	var read Customer
	if _, body := tr.send(key, "GET", "/customers/"+id, ""); json.Unmarshal(body, &read) != nil || read != c {
		tr.Errorf("after %s %s, the old reader gets %s, want %+v", path, form, body, c)
	}
	tr.mu.Lock()
	tr.tally[id] = c
	tr.mu.Unlock()
	tr.done.Add(1)
}

// during runs f beside six writers.
func (tr *traffic) during(ids *[6][]string, f func()) {
	var stop atomic.Bool
	var writers sync.WaitGroup
	defer writers.Wait()
	defer stop.Store(true)
	for i := range ids {
		seed := rand.Uint64()
		tr.Logf("writer %d has the seed %d", i, seed)
		writers.Go(func() {
			random := rand.New(rand.NewPCG(seed, 0))
			for n := 0; n < 1_000_000 && !stop.Load() && !tr.Failed(); n++ {
				tr.write(random, &ids[i])
			}
		})
	}
	f()
}

func (tr *traffic) awaitWrites() {
	tr.Helper()
	want := tr.done.Load() + 50
	exampletest.Eventually(tr, "more writes succeed", func() bool { return tr.done.Load() >= want || tr.Failed() })
	if tr.Failed() {
		tr.FailNow()
	}
}

// killServers forgets a customer, and then kills and restarts each server in turn.
func (tr *traffic) killServers(forget string) {
	tr.Helper()
	if status, body := tr.send(0, "DELETE", "/customers/"+forget, ""); status != http.StatusOK {
		tr.Fatalf("forget %s: %d %s", forget, status, body)
	}
	tr.mu.Lock()
	delete(tr.tally, forget)
	tr.mu.Unlock()
	for i := range tr.servers {
		tr.awaitWrites()
		tr.urls[i].Store(nil)
		tr.servers[i].kill()
		tr.serve(i)
	}
	tr.awaitWrites()
}

// wantTally compares the result of a query with the tally.
func (tr *traffic) wantTally(query string) {
	tr.Helper()
	got := exampletest.QueryValue[map[string]Customer](tr, tr.pool, "SELECT jsonb_object_agg(id, c) FROM ("+query+") c")
	if maps.Equal(got, tr.tally) {
		return
	}
	for id, want := range tr.tally {
		if got[id] != want {
			tr.Errorf("%s is %+v, want %+v", id, got[id], want)
		}
	}
	tr.Fatalf("%s: %d customers, and the tally has %d", query, len(got), len(tr.tally))
}

func TestMovesInAndGoesBackUnderTrafficAndKills(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	tr := &traffic{site: site{t, exampletest.EmptyDatabase(t), newKeyset(t)}, tally: map[string]Customer{}}
	tr.do("setup")
	rows := max(10_000, exampletest.N(100_000)) // several commits of the backfill
	exampletest.Exec(t, tr.pool, `INSERT INTO customers SELECT 'c' || n, n || '@example.com', 'Person' || n, n % 200 FROM generate_series(1, $1::int) n`, rows)
	var ids [6][]string
	for n := 1; n <= rows; n++ {
		id := fmt.Sprint("c", n)
		tr.tally[id] = Customer{fmt.Sprint(n, "@example.com"), fmt.Sprint("Person", n), int64(n % 200)}
		if n > 10 && (n < 200 || n%10 == 0) { // the first ten are forgotten, or may be
			ids[n%7%len(ids)] = append(ids[n%7%len(ids)], id)
		}
	}
	// The test's own App commits nothing, and has no workers.
	reader := newShop(tr.pool, daybook.Config{Privacy: privacy.Config{KMS: privacy.LocalKeyset(tr.keyset)}}, io.Discard)
	defer reader.close()
	awaitErasures := func() {
		t.Helper()
		exampletest.Eventually(t, "the erasures are complete", func() bool {
			for status, err := range reader.app.Erasures().All(t.Context()) {
				exampletest.Check(t, err)
				if !status.Complete() {
					return false
				} else if len(status.NotErased)+len(status.Unchecked) > 0 {
					t.Fatalf("an erasure has left copies: %+v", status)
				}
			}
			return true
		})
	}
	tr.serve(0)
	tr.serve(1)

	tr.during(&ids, func() {
		tr.killServers("c1")
		tr.killSwitch(both)
		tr.killServers("c2")

		// An open write of a late row keeps the backfill from finishing before the kill.
		open, err := reader.db.BeginTx(t.Context(), nil)
		exampletest.Check(t, err)
		defer open.Rollback()
		exampletest.Check(t, reader.writeBoth(t.Context(), open, "c999", AddCredit{1}))
		backfill := tr.start("backfill")
		t.Log(tr.firstLine(backfill))
		backfill.kill()
		exampletest.Check(t, open.Rollback())
		if tr.run("phase commands") == nil {
			t.Fatal("the shop has switched after a part of the backfill")
		}
		backfill = tr.start("backfill")
		tr.killServers("c9")
		exampletest.Check(t, tr.wait(backfill))

		tr.killServers("c3")
		for range 5 {
			exampletest.Check(t, reader.compare(t.Context()))
			tr.awaitWrites()
		}
		tr.killSwitch(commands)
		tr.killServers("c4")
		tr.do("compare")
	})
	awaitErasures()
	tr.wantTally("SELECT * FROM customers")
	tr.wantTally("SELECT key AS id, email, name, credit FROM readmodels.customer WHERE email NOT LIKE '[erased]%' OR name NOT LIKE '[erased]%'")
	for _, own := range ids {
		for _, id := range own {
			loaded, err := reader.customers.Load(t.Context(), id)
			if err != nil || loaded.State != tr.tally[id] {
				t.Fatalf("the stream of %s gives %+v, %v, want %+v", id, loaded.State, err, tr.tally[id])
			}
			if owner, _, err := Email.Owner(t.Context(), reader.app.Store(), loaded.State.Email); err != nil || owner.ID != id {
				t.Fatalf("the address of %s belongs to %q, %v", id, owner, err)
			}
		}
	}

	tr.during(&ids, func() {
		tr.awaitWrites()
		tr.killSwitch(back)
		tr.killServers("c5")
	})
	awaitErasures()
	tr.wantTally("SELECT * FROM customers")
	if loaded, err := reader.customers.Load(t.Context(), "c5"); err != nil || !privacy.IsErased(loaded.State.Name) {
		t.Errorf("after going back, the stream of a forgotten customer gives %+v, %v", loaded.State, err)
	}
	if tr.run("phase both") == nil {
		t.Error("the shop has moved in again with streams that are out of date")
	}
	t.Logf("%d writes; %d attempts were cut off, and %d got status 500 or 503", tr.done.Load(), tr.cut.Load(), tr.faults.Load())
	if tr.cut.Load() == 0 {
		t.Error("no kill has interrupted a request")
	}
}
