package main

import (
	"bytes"
	"context"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/saga/admin"
)

// waitForEvents waits until the log has n events of a type.
func (s cli) waitForEvents(t *testing.T, event string, n int) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), runTimeout)
	defer cancel()
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for have := 0; have < n; {
		const sql = "SELECT count(*) FROM daybook.events WHERE type = $1"
		if err := s.pool.QueryRow(ctx, sql, event).Scan(&have); err != nil && ctx.Err() != nil {
			t.Fatalf("timed out with %d of %d %s events: %v", have, n, event, err) // earlier errors are ignored: the table may not exist yet
		}
		<-tick.C
	}
}

func TestCommandLine(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		args []string
		code int
		want string
	}{
		"help":              {[]string{"-h"}, 0, "-orders orders"},
		"unknown flag":      {[]string{"-chaoss"}, 2, "-chaoss"},
		"no orders":         {[]string{"-orders", "0"}, 2, "use 1 to 100,000"},
		"long outage":       {[]string{"-chaos", "-outage", "1h"}, 2, "use 0 to 5m0s"},
		"short review":      {[]string{"-review", "0"}, 2, "use 1s to 1h"},
		"two files":         {[]string{"a.csv", "b.csv"}, 2, "got 2 arguments: pass at most one file"},
		"no such file":      {[]string{"no-such.csv"}, 1, "no-such.csv"},
		"unknown extension": {[]string{"main.go"}, 1, "rename the file"},
		"flag too late":     {[]string{"orders.csv", "-chaos"}, 2, "got 2 arguments: pass at most one file"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var out bytes.Buffer
			p := program{stdout: &out, stderr: &out, executable: os.Executable}
			if code := p.run(t.Context(), c.args); code != c.code || !strings.Contains(out.String(), c.want) {
				t.Errorf("got exit code %d, want %d and %q in:\n%s", code, c.code, c.want, out.String())
			}
		})
	}
}

func TestFormatCents(t *testing.T) {
	t.Parallel()
	for n, want := range map[int64]string{0: "0.00", 5: "0.05", -5: "-0.05", 99_999: "999.99", 123_456_789: "1,234,567.89", -100_000: "-1,000.00"} {
		if got := formatCents(n); got != want {
			t.Errorf("formatCents(%d) = %s, want %s", n, got, want)
		}
	}
}

// Checkout sagas count as orders, and the program's other sagas are counted separately. Sagas of other programs are
// ignored.
func TestProgressCountsSagas(t *testing.T) {
	t.Parallel()
	var s progress
	if s.addCounts(nil); s.activeSagas() != 0 || s.String() != "0 orders in progress (0 compensating, 0 stuck)" {
		t.Errorf("without sagas: got %d active, %q; want none", s.activeSagas(), s)
	}
	s.addCounts([]admin.Count{
		{Saga: "checkout", Running: 3, Compensating: 2, Stuck: 1}, {Saga: "loans", Running: 70, Stuck: 7},
		{Saga: "take-out", Running: 5, Stuck: 1},
	})
	s.webhooks = 1
	if want := "5 orders in progress (2 compensating, 1 stuck); 5 other sagas; 1 webhook pending"; s.activeSagas() != 10 || s.String() != want {
		t.Errorf("got %d active, %q; want 10, %q", s.activeSagas(), s, want)
	}
}

func TestAuditErrorLimitsFaults(t *testing.T) {
	t.Parallel()
	many := make([]string, maxFaultsShown+1)
	for i := range many {
		many[i] = "x"
	}
	if text := auditError(many).Error(); !strings.HasPrefix(text, "the audit found 21 faults; the first 20 are:\n") || strings.Count(text, "\nx") != maxFaultsShown {
		t.Errorf("got %q, want 20 of 21 faults", text)
	}
	if text := auditError(many[:2]).Error(); text != "the audit found 2 faults\nx\nx" {
		t.Errorf("got %q, want both faults", text)
	}
}
