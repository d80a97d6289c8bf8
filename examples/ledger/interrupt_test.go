package main

import (
	"bufio"
	"bytes"
	"context"
	"os"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/examples/shared/exampletest"
)

// Ctrl-C stops an import with advice to run it again, and the next import resumes.
func TestInterrupt(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	path := longJournal(t)
	s, pool := newShell(t)
	ctx, cancel := context.WithTimeout(t.Context(), runTimeout)
	defer cancel()
	cmd, _, stderr := s.command(ctx, "import", oneByOne, path)
	cmd.Stderr = nil
	pipe, err := cmd.StderrPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	lines := bufio.NewScanner(pipe)
	for lines.Scan() {
		stderr.WriteString(lines.Text() + "\n")
		if lines.Text() == "read 25%" {
			if err := cmd.Process.Signal(os.Interrupt); err != nil {
				t.Fatal(err)
			}
		}
	}
	_ = cmd.Wait() // the exit code is checked instead
	if code := cmd.ProcessState.ExitCode(); code != 1 || !strings.Contains(stderr.String(), "run the same command again") {
		t.Errorf("got exit code %d, want 1 and advice to run the import again:\n%s", code, stderr)
	}
	s.mustRun(t, "import", path)
	audit(t, s, pool, path)
}

func TestProgressLines(t *testing.T) {
	t.Parallel()
	for size, want := range map[int64]string{
		3000: "read 25%\nread 75%\nread 100%\n", // a skipped quarter prints no line
		-1:   "",
	} {
		var stderr bytes.Buffer
		l := &lineProgress{stderr: &stderr, size: size}
		for _, n := range []int{700, 100, 1500, 700} {
			if written, err := l.Write(make([]byte, n)); written != n || err != nil {
				t.Fatal(written, err)
			}
		}
		if stderr.String() != want {
			t.Errorf("size %d: unexpected progress lines:\n%s", size, stderr.String())
		}
	}
}
