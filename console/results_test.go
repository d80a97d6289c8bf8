package console_test

import (
	"os"
	"testing"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

func TestResultsListTheWorstFirst(t *testing.T) {
	d := newDepot(t)
	d.get("results").want(200, "No work has ended")
	reports, err := os.ReadFile("../internal/worker/report/testdata/results.sql")
	livetest.Check(t, err)
	livetest.Exec(t, d.pool, string(reports), "no <card> of ann@example")

	all := d.get("results").want(200,
		"Faults pay command failing View failures in the queue 0 0 24 0 100% Latest fault", "Its code panics no <card> of ann@example What to do: Find the stack trace",
		"release. delivery step ship View sagas 3 0 0 1 25%", "It times out the carrier is slow browse command View failures in the queue 900 99 1 0 <1%",
		"parcels read View projection 5 0 0 0 0%")
	all.lacks("retired")
	all.want(200, "commands?state=failed&type=pay", "sagas?saga=delivery", "projection?name=parcels", "schedules?from=nightly")
	for _, prefix := range []string{"commands?", "sagas?", "schedules?"} {
		d.get(all.linkTo(prefix)).want(200)
	}
	d.get("results?kind=command").want(200, "pay command", "browse command").lacks("delivery", "nightly")
	d.get("results?skip=1").want(200, "delivery", "First page").lacks("pay command")
	d.get("results?kind=saga").want(400, "Use command, step, read, job or store")
	d.get(d.get("").want(200, `href="results?kind=command">View results`).linkTo("results")).want(200, "pay command")
	d.get("workers").want(200, "pay command View failures in the queue 0 0 10 0 100%", "0 0 14 0 100%", "ann@example").lacks("retired", "nightly")

	restricted := visit(t, d.app, viewer)
	for _, address := range []string{"results", "workers", ""} {
		restricted.get(address).want(200, "ts code panics", "payload permission").lacks("ann@example", "the carrier is slow")
	}
}
