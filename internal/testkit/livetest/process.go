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

	"github.com/daybook-go/daybook/eventstore/postgres/postgrestest"
)

// Process is this test's binary, run again as a process of its own, with its output by line.
type Process struct {
	t     testing.TB
	cmd   *exec.Cmd
	lines chan string
	ended chan struct{}
}

// Child says how a process is started. The zero value is fine.
type Child struct {
	// DB is the database of a process that calls [RunChild].
	DB *pgxpool.Pool
	// Role selects the work, where a package has several kinds of child. At is for [SignalAt].
	Role, At string
	// Options holds a lease, a batch size and any further text, as in "300ms 20".
	Options string
	// Env is added to the environment, by which TestMain or an init function knows what the process is to do; it runs no tests.
	Env []string
	// OnLine is given each line, and takes those that it returns true for.
	OnLine func(line string) bool
	// Input is given what the process reads as its standard input.
	Input func(io.WriteCloser)
}

// Spawn starts a process, which is killed when the test ends.
func Spawn(t testing.TB, c Child) *Process {
	t.Helper()
	if sigStop == nil {
		t.Fatal("crash tests need Unix signals: run them on Linux or macOS")
	}
	exe, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	p := &Process{t: t, cmd: exec.Command(exe, "-test.run=^$"), lines: make(chan string, 1000), ended: make(chan struct{})}
	p.cmd.Env = append(os.Environ(), c.Env...)
	if c.DB != nil {
		p.cmd.Env = append(p.cmd.Env, envURL+"="+postgrestest.URL(c.DB), envRole+"="+c.Role, envAt+"="+c.At, envOptions+"="+c.Options)
	}
	p.cmd.Stderr = os.Stderr
	out, err := p.cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if c.Input != nil {
		in, err := p.cmd.StdinPipe()
		if err != nil {
			t.Fatal(err)
		}
		c.Input(in)
	}
	if err := p.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	go func() {
		defer close(p.ended)
		s := bufio.NewScanner(out)
		s.Buffer(nil, 1<<20)
		for s.Scan() {
			line := s.Text()
			if c.OnLine != nil && c.OnLine(line) {
				continue
			}
			select {
			case p.lines <- line:
			default: // nobody reads them
			}
		}
		_ = p.cmd.Wait() // it was killed
	}()
	t.Cleanup(func() {
		p.Kill()
		<-p.ended
	})
	return p
}

// Kill ends the process at once.
func (p *Process) Kill() {
	_ = p.cmd.Process.Kill() // an ended process needs no end
}

// Suspend freezes the process.
func (p *Process) Suspend() { p.Signal(sigStop) }

// Resume continues a frozen process.
func (p *Process) Resume() { p.Signal(sigContinue) }

// Signal sends the process a signal.
func (p *Process) Signal(s os.Signal) {
	p.t.Helper()
	if err := p.cmd.Process.Signal(s); err != nil {
		p.t.Fatal(err)
	}
}

// WaitForLine waits for a line that contains a text, and returns it.
func (p *Process) WaitForLine(text string) string {
	p.t.Helper()
	late := time.After(Timeout)
	for {
		select {
		case got := <-p.lines:
			if strings.Contains(got, text) {
				return got
			}
		case <-late:
			p.t.Fatalf("the child did not say %q within %v", text, Timeout)
		}
	}
}

// Done is closed when the process has ended.
func (p *Process) Done() <-chan struct{} { return p.ended }

// Wait waits for the end of the process.
func (p *Process) Wait() {
	p.t.Helper()
	select {
	case <-p.ended:
	case <-time.After(Timeout):
		p.t.Fatal("the child did not die")
	}
}
