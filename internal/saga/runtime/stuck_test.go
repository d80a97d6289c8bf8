package runtime

import (
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/saga/store"
)

// A burst of stuck instances logs ten lines per second. The next line reports how many were dropped.
func TestStuckLogIsRateLimited(t *testing.T) {
	t.Parallel()
	var l logLimiter
	now := time.Now()
	n := 0
	for range 50 {
		if allowed, dropped := l.allow(now); allowed {
			n++
			if dropped != 0 {
				t.Errorf("got %d dropped lines, want 0", dropped)
			}
		}
	}
	if n != 10 {
		t.Errorf("got %d lines in one second, want 10", n)
	}
	if allowed, dropped := l.allow(now.Add(time.Second)); !allowed || dropped != 40 {
		t.Errorf("a second later: got allowed = %v with %d dropped, want true with 40", allowed, dropped)
	}
	if n := describeStuck(store.MaxStuck); !strings.HasPrefix(n, "1000 or more instances are stuck") {
		t.Errorf("got %q, want a capped count", n)
	}
}
