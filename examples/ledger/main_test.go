package main

import (
	"bytes"
	"context"
	"encoding/csv"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/examples/ledger/journal"
	"github.com/daybook-go/daybook/examples/shared/database"
	"github.com/daybook-go/daybook/examples/shared/exampletest"
)

// runProgramEnv is the environment variable that makes the test binary run as the ledger program, so that tests can
// kill it.
const runProgramEnv = "LEDGER_TEST_PROGRAM"

func TestMain(m *testing.M) {
	if os.Getenv(runProgramEnv) == "" {
		os.Exit(m.Run())
	}
	p := program{stdout: os.Stdout, stderr: os.Stderr, now: time.Now}
	if os.Getenv(longQueueWaitEnv) != "" {
		p.maxQueueWait = runTimeout
	}
	p.crashAt(os.Getenv(crashPointEnv))
	report := p.useHostileBroker(os.Getenv(hostileSeedEnv))
	code := p.run(context.Background(), os.Args[1:])
	report()
	os.Exit(code)
}

// runTimeout limits one run of the program.
const runTimeout = 2 * time.Minute

// shell runs the program against one database, in-process or as a subprocess.
type shell struct {
	url string
	env []string
}

// newShell returns a shell on a new database in which the event store is installed.
func newShell(t *testing.T) (shell, *pgxpool.Pool) {
	t.Helper()
	pool := exampletest.Database(t)
	return shell{url: exampletest.URL(pool)}, pool
}

// newEmptyShell returns a shell on a new, empty database.
func newEmptyShell(t *testing.T) (shell, *pgxpool.Pool) {
	t.Helper()
	pool := exampletest.EmptyDatabase(t)
	return shell{url: exampletest.URL(pool)}, pool
}

// result is the exit code and output of one run. The code is -1 if a signal killed the process.
type result struct {
	code           int
	stdout, stderr string
}

func (s shell) command(ctx context.Context, args ...string) (cmd *exec.Cmd, out, stderr *bytes.Buffer) {
	out, stderr = new(bytes.Buffer), new(bytes.Buffer)
	cmd = exec.CommandContext(ctx, os.Args[0], args...)
	cmd.Env = append(os.Environ(), runProgramEnv+"=1", database.Variable+"="+s.url)
	// By default, the race detector sleeps for a second at exit.
	cmd.Env = append(cmd.Env, "GORACE="+os.Getenv("GORACE")+" atexit_sleep_ms=0")
	cmd.Env = append(cmd.Env, s.env...)
	cmd.Stdout, cmd.Stderr = out, stderr
	// SIGQUIT makes a hung program print its stack traces.
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGQUIT) }
	cmd.WaitDelay = 10 * time.Second
	return cmd, out, stderr
}

// run runs the program to its end. It uses a subprocess only if s.env is set, because such a run may kill its process.
func (s shell) run(t *testing.T, args ...string) result {
	t.Helper()
	if len(s.env) > 0 {
		return s.runProcess(t, args...)
	}
	ctx, cancel := context.WithTimeout(t.Context(), runTimeout)
	defer cancel()
	out, stderr := newOutput(), newOutput()
	p := program{stdout: out, stderr: stderr, now: time.Now, databaseURL: s.url}
	code := p.run(ctx, args)
	if ctx.Err() != nil {
		t.Fatalf("ledger %v timed out:\n%s", args, stderr)
	}
	return result{code: code, stdout: out.String(), stderr: stderr.String()}
}

// runProcess is like run, but always uses a subprocess.
func (s shell) runProcess(t *testing.T, args ...string) result {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), runTimeout)
	defer cancel()
	cmd, out, stderr := s.command(ctx, args...)
	err := cmd.Run()
	var exit *exec.ExitError
	if err != nil && !errors.As(err, &exit) {
		t.Fatalf("ledger %v: %v", args, err)
	}
	if ctx.Err() != nil {
		t.Fatalf("ledger %v timed out:\n%s", args, stderr)
	}
	return result{code: cmd.ProcessState.ExitCode(), stdout: out.String(), stderr: stderr.String()}
}

// mustRun is like run, but requires exit code 0. It returns the standard output.
func (s shell) mustRun(t *testing.T, args ...string) string {
	t.Helper()
	r := s.run(t, args...)
	if r.code != 0 {
		t.Fatalf("ledger %v: got exit code %d, want 0:\n%s", args, r.code, r.stderr)
	}
	return r.stdout
}

// sample is a journal with its expected results.
type sample struct {
	journal                string
	entries                int
	balances               string
	before, balancesBefore string
	ordered                bool // the expected files list their rows in the program's order
}

// samples returns the bundled journal and, if DAYBOOK_ACCEPTANCE_DATA is set, the three-year journal in that directory.
func samples(t *testing.T) []sample {
	t.Helper()
	dir := os.Getenv("DAYBOOK_ACCEPTANCE_DATA")
	if dir == "" {
		t.Log("DAYBOOK_ACCEPTANCE_DATA is unset: importing only the bundled journal")
		return []sample{bundledSample(t)}
	}
	return []sample{bundledSample(t), {
		journal: filepath.Join(dir, "ledger-3years.csv"), entries: 1035,
		balances: readFile(t, dir, "ledger-3years-balances.csv"),
		before:   "2013-01-01", balancesBefore: readFile(t, dir, "ledger-3years-balances-before-2013.csv"),
		ordered: true,
	}}
}

func bundledSample(t *testing.T) sample {
	t.Helper()
	return sample{
		journal: filepath.Join("testdata", "journal.csv"), entries: 48,
		balances: readFile(t, "testdata", "balances.csv"),
		before:   "2025-03-01", balancesBefore: readFile(t, "testdata", "balances-before-2025-03-01.csv"),
	}
}

func readFile(t *testing.T, path ...string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(path...))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// wantBalances compares two CSV reports: byte for byte if ordered is true, and otherwise ignoring the order of rows.
func wantBalances(t *testing.T, got, want string, ordered bool) {
	t.Helper()
	if !ordered {
		got, want = sortedRows(t, got), sortedRows(t, want)
	}
	if got != want {
		t.Errorf("got balances\n%s\nwant\n%s", got, want)
	}
}

func sortedRows(t *testing.T, text string) string {
	t.Helper()
	rows, err := csv.NewReader(strings.NewReader(text)).ReadAll()
	if err != nil {
		t.Fatalf("%v in\n%s", err, text)
	}
	lines := make(map[string]bool, len(rows))
	for _, row := range rows[1:] {
		lines[strings.Join(row, "|")] = true
	}
	if len(lines) != len(rows)-1 {
		t.Errorf("duplicate row in\n%s", text)
	}
	return strings.Join(sortedKeys(lines), "\n")
}

// journalFile writes a journal for a test; rows are txnidx, date, description, account, amount, commodity.
func journalFile(t *testing.T, rows ...string) string {
	t.Helper()
	return writeTempFile(t, header+strings.Join(rows, "\n")+"\n")
}

const header = "txnidx,date,description,account,amount,commodity\n"

func writeTempFile(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "journal.csv")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// readEntries parses the journal at path.
func readEntries(t *testing.T, path string) []journal.Entry {
	t.Helper()
	file, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	var entries []journal.Entry
	for entry, err := range journal.Read(file, path) {
		if err != nil {
			t.Fatal(err)
		}
		entries = append(entries, entry)
	}
	return entries
}
