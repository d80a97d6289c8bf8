// Package kittest lets a testable example call a test kit, although an example has no *testing.T. It imports only the
// standard library, because users download what the tests of a kit import.
package kittest

import (
	"context"
	"fmt"
	"io"
	"os"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
)

// Example calls test and then its cleanups, as go test does. It prints each failure, or PASS if there is none.
func Example(test func(t testing.TB)) {
	ctx, cancel := context.WithCancel(context.Background())
	t := &tb{ctx: ctx}
	call(func() { test(t) })
	cancel()
	for _, cleanup := range slices.Backward(t.cleanups) {
		call(cleanup)
	}
	if !t.Failed() {
		fmt.Println("PASS")
	}
}

// call runs f on a goroutine of its own, which Fatal can end.
func call(f func()) {
	var wg sync.WaitGroup
	wg.Go(f)
	wg.Wait()
}

// tb implements the methods that the test kits call. Any other method panics.
type tb struct {
	testing.TB
	ctx      context.Context
	cleanups []func()
	failed   atomic.Bool
}

func (t *tb) Helper()                  {}
func (t *tb) Log(...any)               {}
func (t *tb) Logf(string, ...any)      {}
func (t *tb) Output() io.Writer        { return os.Stderr }
func (t *tb) Context() context.Context { return t.ctx }
func (t *tb) Cleanup(f func())         { t.cleanups = append(t.cleanups, f) }
func (t *tb) Failed() bool             { return t.failed.Load() }

func (t *tb) Error(args ...any)                 { t.failed.Store(true); fmt.Println(args...) }
func (t *tb) Errorf(format string, args ...any) { t.Error(fmt.Sprintf(format, args...)) }
func (t *tb) Fatal(args ...any)                 { t.Error(args...); runtime.Goexit() }
func (t *tb) Fatalf(format string, args ...any) { t.Fatal(fmt.Sprintf(format, args...)) }

func (t *tb) TempDir() string {
	dir, err := os.MkdirTemp("", "example")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	return dir
}
