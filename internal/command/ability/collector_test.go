package ability_test

import (
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"

	"github.com/daybook-go/daybook/internal/command/ability"
)

func uncached(subject, cause string) ability.Off {
	return ability.Off{Speedup: ability.Cache, Subject: subject, Reason: ability.Reason{Cause: cause, Remedy: "repair"}}
}

func TestSpeedupsAreLoggedOnce(t *testing.T) {
	var log strings.Builder
	logger := slog.New(slog.NewTextHandler(&log, nil))
	var c ability.Collector
	for _, off := range []ability.Off{uncached("a", "x"), uncached("b", "x"), uncached("a", "y"), uncached("a", "x"), {Speedup: ability.Cache}} {
		c.Add(off)
	}
	var all sync.WaitGroup
	for range 4 {
		all.Go(func() {
			c.Start(logger)
			c.Add(uncached("a", "late"))
		})
	}
	all.Wait()
	for _, line := range []string{`subject=a cause="x; y" remedy=repair`, "subject=b cause=x ", "subject=a cause=late "} {
		if got := log.String(); !strings.Contains(got, line) || strings.Count(got, "\n") != 3 {
			t.Errorf("got %s, want three lines, one with %s", got, line)
		}
	}
}

func TestSpeedupsAreBounded(t *testing.T) {
	var c ability.Collector
	for n := range 100 {
		c.Add(uncached(fmt.Sprint(n, "\x00\x1b"), strings.Repeat("x", 1000)))
	}
	other := ability.Off{Speedup: ability.LocalSteps, Reason: ability.Reason{Cause: "x"}}
	c.Add(other)
	got := c.List()
	if len(got) != 52 || got[50].Subject != "others" || got[51] != other {
		t.Fatalf("got %d entries, want 50, one for the rest, and that of the other speed-up", len(got))
	}
	if first := got[0]; len(first.Cause) > 500 || strings.ContainsAny(first.Subject, "\x00\x1b") {
		t.Errorf("got %q, want short and printable texts", first)
	}
}
