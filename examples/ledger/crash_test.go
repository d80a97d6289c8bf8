package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/examples/shared/exampletest"
)

func TestKillAtEveryPoint(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	path := bundledSample(t).journal
	for point, nths := range map[string][]int{
		atMigration: {2, 1}, atInstall: {3, 1}, atLease: {2, 1, 3}, atWritten: {24, 1, 48}, atStored: {24, 1, 48},
		atPublished: {3, 1, 8}, atCheckpointSent: {3, 1, 8}, atCheckpointSaved: {3, 1, 8},
		atBatchSent: {5, 1, 20}, atBatchPartResult: {5, 1, 20}, atBatchCommitted: {5, 1, 20}, atReport: {1, 3},
	} {
		for _, nth := range nths[:exampletest.N(len(nths))] {
			t.Run(fmt.Sprintf("%s %d", point, nth), func(t *testing.T) {
				t.Parallel()
				s, pool := newShell(t)
				if point == atMigration || point == atInstall {
					s, pool = newEmptyShell(t)
				}
				armed := shell{url: s.url, env: []string{crashEnv(point, nth)}}
				if r := armed.run(t, "import", oneByOne, path); r.code != -1 {
					t.Fatalf("got exit code %d, want a kill:\n%s%s", r.code, r.stdout, r.stderr)
				}
				s.mustRun(t, "import", path)
				audit(t, s, pool, path)
			})
		}
	}
}

// The kills are spread over the whole import. Each waits until a further share of the events is stored (a twentieth at
// full scale), and then for a random delay. Some kills hit the program's start-up.
func TestKillAtRandomPoints(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	random := newSeededRand(t)
	path := longJournal(t)
	total := minEventCount(t, path)
	kills := 4 + exampletest.N(16)
	s, pool := newEmptyShell(t)
	midImport := 0
	for killed, killsOnDatabase := 0, 0; killed < kills; {
		stored, after := killsOnDatabase*total/kills+random.IntN(total/kills), time.Duration(random.IntN(30))*time.Millisecond
		if random.IntN(4) == 0 {
			stored, after = 0, time.Duration(random.IntN(350))*time.Millisecond
		}
		if s.killAfter(t, pool, stored, after, "import", oneByOne, path) {
			killed++
			killsOnDatabase++
			if stored > 0 {
				midImport++
			}
			continue
		}
		// The import finished before the kill. Continue on a new database.
		audit(t, s, pool, path)
		s, pool = newEmptyShell(t)
		killsOnDatabase = 0
	}
	if midImport < kills/4 {
		t.Errorf("only %d of %d kills came in the middle of the import", midImport, kills)
	}
	s.mustRun(t, "import", path)
	audit(t, s, pool, path)
	if out := s.mustRun(t, "import", path); !strings.HasPrefix(out, "already imported: 0 new\n") {
		t.Errorf("repeated import: want no new entries, got\n%s", out)
	}
}

// killAfter runs the program and kills it as runAndInterrupt describes. It reports whether the program was still
// running.
func (s shell) killAfter(t *testing.T, pool *pgxpool.Pool, stored int, after time.Duration, args ...string) bool {
	t.Helper()
	_, r := s.runAndInterrupt(t, pool, stored, after, func(p *os.Process) error {
		_ = p.Kill() // fails only if the process has already exited
		return nil
	}, args...)
	if r.code > 0 {
		t.Fatalf("ledger %v failed before it was killed:\n%s", args, r.stderr)
	}
	return r.code == -1
}

// runAndInterrupt starts the program, waits until the log has stored events, and calls interrupt after a further delay.
// It returns when the program exits, and reports whether interrupt was called.
func (s shell) runAndInterrupt(
	t *testing.T, pool *pgxpool.Pool, stored int, after time.Duration, interrupt func(*os.Process) error, args ...string,
) (interrupted bool, r result) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), runTimeout)
	defer cancel()
	cmd, out, stderr := s.command(ctx, args...)
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		_ = cmd.Wait() // the exit code is checked instead
	}()
	var due <-chan time.Time
	if stored == 0 {
		due = time.After(after)
	}
	ticker := time.NewTicker(10 * time.Millisecond)
	defer ticker.Stop()
	for alive := true; alive; {
		select {
		case <-ended:
			alive = false
		case <-due:
			interrupted = true
			if err := interrupt(cmd.Process); err != nil {
				t.Fatal(err)
			}
			<-ended
			alive = false
		case <-ticker.C:
			var n int // stays 0 while there is no table
			if due == nil && pool.QueryRow(ctx, "SELECT count(*) FROM daybook.events").Scan(&n) == nil && n >= stored {
				due = time.After(after)
			}
		}
	}
	if ctx.Err() != nil {
		t.Fatalf("ledger %v timed out:\n%s", args, stderr)
	}
	return interrupted, result{code: cmd.ProcessState.ExitCode(), stdout: out.String(), stderr: stderr.String()}
}

// PostgreSQL is killed at points spread over the import. The import fails each time, and resumes when it is run again.
func TestKillPostgres(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	random := newSeededRand(t)
	path := longJournal(t)
	total := minEventCount(t, path)
	server := exampletest.StartServer(t)
	pool, err := pgxpool.New(t.Context(), server.URL())
	if err != nil {
		t.Fatal(err)
	}
	defer pool.Close()
	s := shell{url: server.URL()}
	times := exampletest.N(40)
	for i := range times {
		// Exclude the last twentieth, so that the import is still running at the last kill.
		part := total * 19 / 20 / times
		interrupted, r := s.runAndInterrupt(t, pool, 1+i*part+random.IntN(part), time.Duration(random.IntN(30))*time.Millisecond,
			func(*os.Process) error { return server.Kill() }, "import", oneByOne, path)
		switch {
		case r.code == 0 && i >= times/2:
			t.Logf("the import was done before kill %d of %d", i+1, times)
		case r.code != 1:
			t.Errorf("got exit code %d after PostgreSQL was killed, want 1:\n%s", r.code, r.stderr)
		}
		if !interrupted {
			break
		}
		if err := restart(t, server); err != nil {
			t.Fatal(err)
		}
	}
	s.mustRun(t, "import", path)
	audit(t, s, pool, path)
}

// minEventCount returns a lower bound for the number of events that importing the journal stores.
func minEventCount(t *testing.T, path string) int {
	t.Helper()
	n := 0
	for _, e := range readEntries(t, path) {
		n += 1 + len(e.Postings)
	}
	return n
}

// newSeededRand returns a random source and logs its seed. Set LEDGER_TEST_SEED to reproduce a run.
func newSeededRand(t *testing.T) *rand.Rand {
	t.Helper()
	seed := uint64(time.Now().UnixNano())
	if text := os.Getenv("LEDGER_TEST_SEED"); text != "" {
		var err error
		if seed, err = strconv.ParseUint(text, 10, 64); err != nil {
			t.Fatalf("LEDGER_TEST_SEED is %q; want a number", text)
		}
	}
	t.Logf("LEDGER_TEST_SEED=%d", seed)
	return rand.New(rand.NewPCG(seed, 0))
}

// longJournal returns the path of a long journal. At full scale, that is the acceptance journal if it is available.
// Otherwise it is the bundled journal repeated several times, so equal entries occur and must all be posted.
func longJournal(t *testing.T) string {
	t.Helper()
	if os.Getenv("DAYBOOK_ACCEPTANCE_DATA") != "" && exampletest.Factor() >= 1 {
		return samples(t)[1].journal
	}
	rounds := 10
	if exampletest.Factor() < 1 {
		rounds = 5
	}
	var text strings.Builder
	text.WriteString(header)
	for round := range rounds {
		for _, e := range readEntries(t, bundledSample(t).journal) {
			for _, p := range e.Postings {
				fmt.Fprintf(&text, "%d0%s,%s,%s,%s,%s,%s\n", round+1, e.Index, e.Date, stripCSVSpecials(e.Description), p.Account, p.Amount, p.Commodity)
			}
		}
	}
	path := filepath.Join(t.TempDir(), "long.csv")
	if err := os.WriteFile(path, []byte(text.String()), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// stripCSVSpecials removes the characters that would need quoting in CSV.
func stripCSVSpecials(description string) string {
	return strings.NewReplacer(`"`, "", ",", "").Replace(description)
}
