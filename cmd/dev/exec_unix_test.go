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

func TestCommandPassesTheExitCodeOn(t *testing.T) {
	t.Parallel()
	var out strings.Builder
	d := &dev{root: t.TempDir(), out: &out, errOut: &out}
	var exit *exitError
	err := d.command(t.Context(), ".", []string{"GREETING=hello"}, "sh", "-c", "echo $GREETING; exit 7")
	if !errors.As(err, &exit) || exit.code != 7 || out.String() != "hello\n" {
		t.Errorf("got %v, %q", err, out.String())
	}
	if err := d.command(t.Context(), ".", nil, "no-such-program"); err == nil || errors.As(err, &exit) {
		t.Errorf("a program that is not there: %v", err)
	}
}

// What the command started ends with it, though only we were interrupted.
func TestCommandEndsTheWholeGroup(t *testing.T) {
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
		done <- d.command(ctx, ".", nil, "sh", "-c", "sleep 600 & echo started; wait")
		w.Close()
	}()
	buf := make([]byte, 8)
	if n, err := r.Read(buf); err != nil || string(buf[:n]) != "started\n" {
		t.Fatalf("read %q, %v", buf[:n], err)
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
	// The pipe ends when the last process that holds it has ended.
	if err := r.SetReadDeadline(time.Now().Add(30 * time.Second)); err != nil {
		t.Fatal(err)
	}
	if n, err := r.Read(buf); n != 0 || !strings.Contains(err.Error(), "EOF") {
		t.Errorf("something still runs: %d, %v", n, err)
	}
}
