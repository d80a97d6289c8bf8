// Package livetest provides helpers for tests of running workers. They start and stop workers, inspect logs and the
// database, and run child processes that are killed or suspended at named crash points.
//
// Every wait is limited by [Timeout], which a passing test should never approach.
package livetest

import (
	"context"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"
)

// Timeout limits every wait in this package.
const Timeout = time.Minute

// Start calls run in a goroutine. Calling stop, or the end of the test, cancels its context and waits for it. The test
// fails unless run returns nil within [Timeout].
func Start(t testing.TB, run func(context.Context) error) (stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- run(ctx) }()
	stop = sync.OnceFunc(func() {
		cancel()
		select {
		case err := <-done:
			if err != nil {
				t.Errorf("Run returned an error: %v", err)
			}
		case <-time.After(Timeout):
			t.Error("Run did not return after its context was cancelled")
		}
	})
	t.Cleanup(stop)
	return stop
}

// Eventually polls condition at growing intervals until it returns true. After [Timeout], it fails the test with the
// description and the output of each diagnostics function.
func Eventually(t testing.TB, description string, condition func() bool, diagnostics ...func() string) {
	t.Helper()
	pause := 2 * time.Millisecond
	timeout := time.After(Timeout)
	for !condition() {
		select {
		case <-time.After(pause):
			pause = min(pause*5/4, 25*time.Millisecond)
		case <-timeout:
			var details strings.Builder
			for _, describe := range diagnostics {
				details.WriteString("\n" + describe())
			}
			t.Fatalf("%s: timed out after %v%s", description, Timeout, details.String())
		}
	}
}

// LogBuffer collects log output. It is safe for concurrent use, and the zero value is ready to use.
type LogBuffer struct {
	mu sync.Mutex
	b  strings.Builder
}

func (l *LogBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

func (l *LogBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}

// Logger returns a logger that writes text to l.
func (l *LogBuffer) Logger() *slog.Logger { return slog.New(slog.NewTextHandler(l, nil)) }

// Goroutines returns a function that waits until all goroutines started after this call have ended. It ignores the reader
// that pgx starts during a slow write, which stays until the connection is next used. The test must not be parallel.
func Goroutines(t testing.TB) (wait func()) {
	before := goleak.IgnoreCurrent()
	reader := goleak.IgnoreAnyFunction("github.com/jackc/pgx/v5/pgconn/internal/bgreader.(*BGReader).bgRead")
	return func() {
		t.Helper()
		var err error
		Eventually(t, "new goroutines end", func() bool {
			err = goleak.Find(before, reader)
			return err == nil
		}, func() string { return err.Error() })
	}
}
