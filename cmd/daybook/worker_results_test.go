package main

import (
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/worker/report"
)

func TestResultsInStatusAndTheirList(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	output := func(args ...string) string {
		t.Helper()
		out, err := run(t, append(args, "--database", pgtest.URL(pool))...)
		livetest.Check(t, err)
		return strings.Join(strings.Fields(out), " ")
	}
	wantContains(t, output("worker", "results"), "no work has ended")
	if got := output("worker", "results", "-o", "json"); got != "[]" {
		t.Errorf("got %s, want an empty list", got)
	}

	reports, err := os.ReadFile("../../internal/worker/report/testdata/results.sql")
	livetest.Check(t, err)
	livetest.Exec(t, pool, string(reports), controlText)
	const faults = "STATE command pay 0 0 24 0 100% failing step delivery/ship 3 0 0 1 25% - command browse 900 99 1 0 <1% -"
	status := output("status")
	wantContains(t, status, "commands 25 of 1024 failed or timed out in the last 5m (2%), 99 refused", faults)
	if strings.Contains(status, "nightly") {
		t.Errorf("status lists work without faults: %s", status)
	}
	wantContains(t, output("worker", "results"), faults, "job nightly 1 0 0 0 0% -", "ago: It times out the carrier is slow")

	raw, err := run(t, "worker", "results", "--database", pgtest.URL(pool))
	livetest.Check(t, err)
	wantSanitized(t, "worker results", raw)

	var listed []overview.Result
	livetest.Check(t, json.Unmarshal([]byte(output("worker", "results", "--kind", "command", "-o", "json")), &listed))
	if len(listed) != 2 || listed[0].Name != "pay" || !listed[0].Failing || listed[0].Failed != 24 || listed[0].LastError.Cause != report.Panicked {
		t.Errorf("got %+v, want the failing type pay and one more", listed)
	}
	_, err = run(t, "worker", "results", "--kind", "saga")
	wantContains(t, fmt.Sprint(err), `--kind "saga" is unknown: use command, step`)
}

func TestStatusShortensTheListOfFaults(t *testing.T) {
	t.Parallel()
	reading := overview.Reading{Shard: "s2", Processes: make([]report.Process, 1)}
	for n := range faultsInStatus + 2 {
		reading.Results = append(reading.Results, overview.Result{Work: report.Work{Kind: report.ReadWork, Name: fmt.Sprint(controlText, n)}, Hanging: 3})
	}
	var out strings.Builder
	livetest.Check(t, printFaults(&out, reading))
	wantContains(t, out.String(), "none ended in the last 5m", "and 2 more: see `daybook --shard s2 worker results`")
	wantSanitized(t, "status", out.String())
	if got := strings.Count(out.String(), "3 hanging"); got != faultsInStatus {
		t.Errorf("got %d rows, want %d", got, faultsInStatus)
	}
}
