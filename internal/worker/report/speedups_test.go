package report_test

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/ability"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/report"
)

func uncached(subject, cause string) ability.Off {
	return ability.Off{Speedup: ability.Cache, Subject: subject, Reason: ability.Reason{Cause: cause, Remedy: "repair"}}
}

func TestSpeedupsAreLoggedOnce(t *testing.T) {
	var log livetest.LogBuffer
	var c ability.Collector
	for _, off := range []ability.Off{uncached("a", "x"), uncached("b", "x"), uncached("a", "y"), uncached("a", "x"), {Speedup: ability.Cache}} {
		c.Add(off)
	}
	var all sync.WaitGroup
	for range 4 {
		all.Go(func() {
			c.Start(log.Logger())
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

func TestLaterSpeedupsStartAndUpdateAReport(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	var tally report.Tally
	var c ability.Collector
	store, err := postgres.New(report.WithTally(t.Context(), &tally), pool, postgres.Config{})
	livetest.Check(t, err)
	defer store.Close()
	tally.IncludeSpeedups(&c)
	for _, subject := range []string{"a", "b"} {
		c.Add(uncached(subject, "x"))
		livetest.Eventually(t, "the report has "+subject, func() bool {
			all, err := report.Read(t.Context(), pool, schema)
			livetest.Check(t, err)
			return len(all) == 1 && slices.Equal(all[0].SpeedupsOff, c.List())
		})
	}
	// Release b93cd91c takes every element without a result for a worker.
	kinds := livetest.QueryColumn[string](t, pool, `SELECT jsonb_array_elements(workers) ->> 'kind' FROM daybook.processes`)
	if !slices.Equal(kinds, []string{"append"}) {
		t.Errorf("got the elements %q, want only that of the appends", kinds)
	}
}
