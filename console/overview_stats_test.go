package console

import (
	"testing"

	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/internal/worker/report"
)

func TestFailedCommandsLeaveOutRefusalsAndOtherWork(t *testing.T) {
	t.Parallel()
	d := newOverviewData(overview.Reading{Results: []overview.Result{
		{Work: report.Work{Kind: report.CommandWork, Name: "pay"}, Counts: report.Counts{Failed: 3, TimedOut: 2}, Failing: true},
		{Work: report.Work{Kind: report.CommandWork, Name: "place"}, Counts: report.Counts{Succeeded: 60, Refused: 35}},
		{Work: report.Work{Kind: report.JobWork, Name: "sweep"}, Counts: report.Counts{Failed: 50}},
	}})
	want := stat{Label: "Failed commands", Value: "5%", Hint: "5 of 100 in 5 min", Tone: "warn", URL: "results?kind=command"}
	if got := d.commandStat(); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}
