package livetest

import (
	"context"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"
)

// Timeout limits every wait in this package.
const Timeout = time.Minute

// Start runs something until stop is called, or the test ends. It must return nil within two seconds of the end of its
// context.
func Start(t testing.TB, run func(context.Context) error) (stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- run(ctx) }()
	var once sync.Once
	stop = func() {
		once.Do(func() {
			cancel()
			began := time.Now()
			select {
			case err := <-done:
				if err != nil {
					t.Errorf("Run returned an error: %v", err)
				}
				if d := time.Since(began); d > 2*time.Second {
					t.Errorf("Run took %v to end", d)
				}
			case <-time.After(Timeout):
				t.Error("Run did not return after its context was cancelled")
			}
		})
	}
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

// Write appends p to the buffer.
func (l *LogBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

// String returns the output so far.
func (l *LogBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}

// Logger returns a logger that writes text to l.
func (l *LogBuffer) Logger() *slog.Logger { return slog.New(slog.NewTextHandler(l, nil)) }
