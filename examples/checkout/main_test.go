package main

import (
	"bytes"
	"context"
	"errors"
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/examples/shared/database"
	"github.com/daybook-go/daybook/examples/shared/exampletest"
)

// runAsProgramVariable makes the test binary run as the checkout program, so that tests can start and kill processes.
const runAsProgramVariable = "CHECKOUT_TEST_PROGRAM"

func TestMain(m *testing.M) {
	if os.Getenv(runAsProgramVariable) == "" {
		os.Exit(m.Run())
	}
	p := program{stdout: os.Stdout, stderr: os.Stderr, executable: os.Executable}
	os.Exit(p.run(context.Background(), os.Args[1:]))
}

// runTimeout bounds one run of the program.
const runTimeout = 10 * time.Minute

// cli runs the program as a child process on one database.
type cli struct {
	url  string
	pool *pgxpool.Pool
}

// newCLI returns a cli on a new, migrated database.
func newCLI(t *testing.T) cli {
	t.Helper()
	pool := exampletest.Database(t)
	return cli{url: exampletest.URL(pool), pool: pool}
}

// result is the exit code and output of a run.
type result struct {
	code           int
	stdout, stderr string
}

func (s cli) command(ctx context.Context, args ...string) (cmd *exec.Cmd, stdout, stderr *bytes.Buffer) {
	stdout, stderr = new(bytes.Buffer), new(bytes.Buffer)
	cmd = exec.CommandContext(ctx, os.Args[0], args...)
	cmd.Env = append(os.Environ(), runAsProgramVariable+"=1", database.Variable+"="+s.url)
	// By default, a program built with the race detector sleeps for a second before it exits.
	cmd.Env = append(cmd.Env, "GORACE="+os.Getenv("GORACE")+" atexit_sleep_ms=0")
	cmd.Stdout, cmd.Stderr = stdout, stderr
	// SIGQUIT makes a hung program print its goroutine stacks.
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGQUIT) }
	cmd.WaitDelay = 10 * time.Second
	return cmd, stdout, stderr
}

// run runs the program and returns its result, even if the exit code is not 0.
func (s cli) run(t *testing.T, args ...string) result {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), runTimeout)
	defer cancel()
	cmd, stdout, stderr := s.command(ctx, args...)
	err := cmd.Run()
	var exit *exec.ExitError
	if err != nil && !errors.As(err, &exit) {
		t.Fatalf("checkout %v: %v", args, err)
	}
	if ctx.Err() != nil {
		t.Fatalf("checkout %v timed out:\n%s", args, stderr)
	}
	return result{code: cmd.ProcessState.ExitCode(), stdout: stdout.String(), stderr: stderr.String()}
}

// mustRun runs the program, and fails the test unless the exit code is 0.
func (s cli) mustRun(t *testing.T, args ...string) result {
	t.Helper()
	r := s.run(t, args...)
	t.Logf("checkout %v: stderr:\n%s", args, r.stderr)
	if r.code != 0 {
		t.Fatalf("checkout %v: got exit code %d, want 0; stdout:\n%s", args, r.code, r.stdout)
	}
	return r
}
