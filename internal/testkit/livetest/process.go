package livetest

import (
	"bufio"
	"io"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

// Process is a child process that runs the current test binary. Its output is read line by line.
type Process struct {
	t      testing.TB
	cmd    *exec.Cmd
	lines  chan string
	exited chan struct{}
}

// Child configures a child process. The zero value is valid.
type Child struct {
	// DB is the database of a process that calls [RunChild].
	DB *pgxpool.Pool
	// Role selects the child's job, if a package has several kinds of child. At is the argument for [SignalAt].
	Role, At string
	// Options holds a lease, a batch size and any further text, as in "300ms 20".
	Options string
	// Env is added to the child's environment. The child runs no tests, so TestMain uses these variables to choose its
	// job.
	Env []string
	// OnLine is called with each line of output. If it returns true, [Process.WaitForLine] does not see the line.
	OnLine func(line string) bool
	// Input is called with the child's standard input, before the child starts.
	Input func(io.WriteCloser)
}

// Spawn starts a process, which is killed when the test ends.
func Spawn(t testing.TB, c Child) *Process {
	t.Helper()
	if sigStop == nil {
		t.Fatal("crash tests need Unix signals: run them on Linux or macOS")
	}
	exe, err := os.Executable()
	Check(t, err)
	p := &Process{t: t, cmd: exec.Command(exe, "-test.run=^$"), lines: make(chan string, 1000), exited: make(chan struct{})}
	p.cmd.Env = append(os.Environ(), c.Env...)
	if c.DB != nil {
		p.cmd.Env = append(p.cmd.Env, envURL+"="+pgtest.URL(c.DB), envRole+"="+c.Role, envAt+"="+c.At, envOptions+"="+c.Options)
	}
	p.cmd.Stderr = os.Stderr
	out, err := p.cmd.StdoutPipe()
	Check(t, err)
	if c.Input != nil {
		in, err := p.cmd.StdinPipe()
		Check(t, err)
		c.Input(in)
	}
	Check(t, p.cmd.Start())
	go func() {
		defer close(p.exited)
		s := bufio.NewScanner(out)
		s.Buffer(nil, 1<<20)
		for s.Scan() {
			line := s.Text()
			if c.OnLine != nil && c.OnLine(line) {
				continue
			}
			select {
			case p.lines <- line:
			default: // the buffer is full, so the test is not reading lines
			}
		}
		_ = p.cmd.Wait() // children are usually killed, so the exit status is irrelevant
	}()
	t.Cleanup(func() {
		p.Kill()
		<-p.exited
	})
	return p
}

// Kill kills the process without waiting for it to exit.
func (p *Process) Kill() {
	_ = p.cmd.Process.Kill() // fails if the process has already exited
}

// Suspend freezes the process.
func (p *Process) Suspend() { p.Signal(sigStop) }

// Resume continues a frozen process.
func (p *Process) Resume() { p.Signal(sigContinue) }

// Signal sends the process a signal.
func (p *Process) Signal(s os.Signal) {
	p.t.Helper()
	Check(p.t, p.cmd.Process.Signal(s))
}

// WaitForLine waits for a line of output that contains text, and returns it. It discards earlier lines.
func (p *Process) WaitForLine(text string) string {
	p.t.Helper()
	timeout := time.After(Timeout)
	for {
		select {
		case got := <-p.lines:
			if strings.Contains(got, text) {
				return got
			}
		case <-timeout:
			p.t.Fatalf("the child did not print %q within %v", text, Timeout)
		}
	}
}

// Done returns a channel that is closed when the process has exited.
func (p *Process) Done() <-chan struct{} { return p.exited }

// Wait waits for the process to exit.
func (p *Process) Wait() {
	p.t.Helper()
	select {
	case <-p.exited:
	case <-time.After(Timeout):
		p.t.Fatal("the child did not exit")
	}
}
