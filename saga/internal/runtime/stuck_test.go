package runtime

import (
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/saga/internal/store"
)

// Many at once are ten lines a second, and a count of the others.
func TestLinesAboutStuckInstances(t *testing.T) {
	t.Parallel()
	var l logLimiter
	now := time.Now()
	n := 0
	for range 50 {
		if fits, leftOut := l.allow(now); fits {
			n++
			if leftOut != 0 {
				t.Errorf("%d were left out", leftOut)
			}
		}
	}
	if n != 10 {
		t.Errorf("%d lines in a second", n)
	}
	if fits, leftOut := l.allow(now.Add(time.Second)); !fits || leftOut != 40 {
		t.Errorf("the next: %v, with %d left out", fits, leftOut)
	}
	if n := describeStuck(store.MaxStuck); !strings.HasPrefix(n, "1000 or more instances are stuck") {
		t.Error(n)
	}
}
