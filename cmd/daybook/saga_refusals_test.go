package main

import (
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga/admin"
)

func TestPredictableRefusalsStoreNoPlan(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	d := newSagaFixture(t)
	d.exec(`UPDATE daybook.sagas SET paused_at = now() WHERE key = '2'`)
	for line, want := range map[string]string{
		"cancel checkout 3":              "it is compensating already",
		"cancel checkout 2 --no-wait":    "resume it first",
		"pause checkout 2":               "it is paused already",
		"resume checkout 1 3 --dry-run":  "it is not paused",
		"skip checkout 1":                "no buffered input",
		"retry checkout 1 --step pai":    `no step "pai"; known steps: pay, `,
		"answer checkout 1 --step ship":  "not in progress",
		"answer checkout 1 --step stock": "is done",
		"mark checkout 1 --step pay":     "not being compensated",
	} {
		d.wantError(exitRefused, want, append(strings.Fields(line), "--reason=r")...)
	}
	wantContains(t, d.run("plans"), "no plans")

	// The other instances of a selection are still acted on.
	wantContains(t, d.wantError(exitPlanFailed, `checkout "3" refuses cancel`, "cancel", "checkout", "1", "3", "--reason=r", "--yes"), "cancel 2 instances", "not applied yet")
	d.wantError(exitPlanFailed, "1 instance has ended", "resume", "checkout", "2", "4", "--reason=r", "--yes")
}

func TestRefusalOfAManagerFailsWithoutWait(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	d := newParcelFixture(t)
	d.startDispatcher()
	d.startManager()
	d.append("1", carrierClosed{true}, parcelOrdered{})
	d.until("1", "the saga is stuck after its pivot", func(e admin.Explanation) bool { return e.Stuck })
	d.wantError(exitRefused, "pivot", "cancel", "delivery", "1", "--reason=r")
	wantContains(t, d.wantError(exitPlanFailed, "1 of 1 instance refused", "cancel", "delivery", "1", "--reason=r", "--wait"), `the pivot "book" is done`)

	// Only the definition knows the events that answer a step. A slow manager may miss the time limit.
	out, err := run(t, d.argv("answer", "delivery", "1", "--step=ship", "--event=unknown", "--payload={}", "--reason=r")...)
	if refused := exitCode(err) == exitPlanFailed && strings.Contains(out, "refused: 1 run 1"); !refused && !strings.Contains(out, "not applied yet") {
		t.Errorf("got %v, want a refusal or a note that the result is open:\n%s", err, out)
	}
	plans, err := admin.Plans(t.Context(), d.pool, "delivery", false)
	livetest.Check(t, err)
	s := &settings{out: &strings.Builder{}, schema: "daybook"}
	plans[0].State, plans[0].Refused = "running", 0
	if err := s.awaitVerdict(t.Context(), d.pool, plans[0], "", 20*verdictTimeout); exitCode(err) != exitPlanFailed {
		t.Errorf("got %v, want the refusal", err)
	}
}

func TestSagaWhyDatesTheFirstFailure(t *testing.T) {
	t.Parallel()
	now := time.Date(2026, 1, 2, 12, 13, 0, 0, time.UTC)
	var out strings.Builder
	livetest.Check(t, new(settings).printExplanation(&out, admin.Explanation{Reason: admin.ReasonRetrying, Since: now.Add(-13 * time.Minute), At: now}, now))
	wantContains(t, out.String(), "Failing since 2026-01-02T12:00:00Z (13m).")
}
