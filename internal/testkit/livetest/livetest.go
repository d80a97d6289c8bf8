package livetest

import (
	"context"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"
)

// Timeout bounds every wait.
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
					t.Errorf("Run: %v", err)
				}
				if d := time.Since(began); d > 2*time.Second {
					t.Errorf("Run took %v to end", d)
				}
			case <-time.After(Timeout):
				t.Error("Run did not end")
			}
		})
	}
	t.Cleanup(stop)
	return stop
}

// Eventually polls, for what nothing tells of, less and less often. Each of more is called when it never is, and says how
// things are.
func Eventually(t testing.TB, what string, is func() bool, more ...func() string) {
	t.Helper()
	pause := 2 * time.Millisecond
	late := time.After(Timeout)
	for !is() {
		select {
		case <-time.After(pause):
			pause = min(pause*5/4, 25*time.Millisecond)
		case <-late:
			var now strings.Builder
			for _, say := range more {
				now.WriteString("\n" + say())
			}
			t.Fatalf("%s: not within %v%s", what, Timeout, now.String())
		}
	}
}

// LogBuffer keeps what is logged. The zero value is ready.
type LogBuffer struct {
	mu sync.Mutex
	b  strings.Builder
}

// Write adds to the text.
func (l *LogBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

// String is the text so far.
func (l *LogBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}

// Logger writes to l.
func (l *LogBuffer) Logger() *slog.Logger { return slog.New(slog.NewTextHandler(l, nil)) }
