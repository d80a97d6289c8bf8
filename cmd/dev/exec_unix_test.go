//go:build unix

package main

import (
	"context"
	"errors"
	"os"
	"strings"
	"testing"
	"time"
)

func TestExecuteReturnsExitCode(t *testing.T) {
	t.Parallel()
	var out strings.Builder
	d := &dev{root: t.TempDir(), out: &out, errOut: &out}
	var exit *exitError
	err := d.execute(t.Context(), ".", []string{"GREETING=hello"}, "sh", "-c", "echo $GREETING; exit 7")
	if !errors.As(err, &exit) || exit.code != 7 || out.String() != "hello\n" {
		t.Errorf("got %v, %q; want exit code 7 and hello", err, out.String())
	}
	if err := d.execute(t.Context(), ".", nil, "no-such-program"); err == nil || errors.As(err, &exit) {
		t.Errorf("missing program: got %v, want an error without an exit code", err)
	}
}

// Cancelling the context also ends the processes that the command started.
func TestExecuteEndsChildProcesses(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	d := &dev{root: t.TempDir(), out: w, errOut: w}
	done := make(chan error, 1)
	go func() {
		done <- d.execute(ctx, ".", nil, "sh", "-c", "sleep 600 & echo started; wait")
		w.Close()
	}()
	buf := make([]byte, 8)
	if n, err := r.Read(buf); err != nil || string(buf[:n]) != "started\n" {
		t.Fatalf("read %q, %v; want started", buf[:n], err)
	}
	cancel()
	select {
	case err := <-done:
		if err == nil {
			t.Error("an interrupted command ended without an error")
		}
	case <-time.After(30 * time.Second):
		t.Fatal("the command did not end")
	}
	// The pipe reaches EOF only when every process that holds it has exited.
	if err := r.SetReadDeadline(time.Now().Add(30 * time.Second)); err != nil {
		t.Fatal(err)
	}
	if n, err := r.Read(buf); n != 0 || !strings.Contains(err.Error(), "EOF") {
		t.Errorf("a child process is still running: read %d bytes, %v", n, err)
	}
}
