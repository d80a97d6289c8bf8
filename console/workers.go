package console

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/daybook-go/daybook/internal/worker/report"
)

const (
	processesPerPage = 20
	// recentLoss is how long a lost process stays at the top of the list.
	recentLoss = 10 * time.Minute
)

// processView is a process with its workers divided: Troubled have had an error or a restart, and Others have not.
// Faults is the work that has had faults in this process.
type processView struct {
	report.Process
	Troubled []workerRow
	Others   []workerRow
	Faults   []resultRow
}

type workerRow struct {
	report.Worker
	Alive  bool // whether its process is alive
	Leased bool
}

func (w workerRow) Status() string {
	switch {
	case !w.Alive:
		return "ended"
	case w.Failing():
		return "failing"
	}
	return w.State
}

// Cause describes the last error without quoting it, so every user may see it.
func (w workerRow) Cause() string {
	cause := strings.ReplaceAll(string(w.LastError.Cause), "_", " ")
	if w.LastError.Cause == report.Other {
		cause = "error"
	}
	return strings.TrimSuffix(cause+": "+w.LastError.Object, ": ")
}

func (p processView) Failing() bool {
	return slices.ContainsFunc(p.Troubled, func(w workerRow) bool { return w.Status() == "failing" })
}

// workersPage lists the processes, first those that were just lost and those with a failing worker.
// The parameter "name" selects one worker.
func workersPage(ctx context.Context, r *request) (page, error) {
	skip, err := r.intParam("skip")
	if err != nil {
		return page{}, err
	}
	processes, err := report.Read(ctx, r.pool, r.schema)
	name := r.param("name")
	var lost, failing, others []processView
	for _, p := range processes {
		v := processView{Process: p}
		for _, w := range p.Workers {
			leased := w.Kind == report.Consumer && slices.Contains(p.Leases, report.Lease{Consumer: w.Name, Version: w.Version, Segment: w.Segment})
			switch row := (workerRow{w, p.State == report.Alive, leased}); {
			case name != "" && w.Name != name:
			case w.LastError != nil:
				r.hideErrors(&row.LastError.Error)
				fallthrough
			case w.Restarts > 0:
				v.Troubled = append(v.Troubled, row)
			default:
				v.Others = append(v.Others, row)
			}
		}
		if name == "" {
			v.Faults = r.resultRows(faultsOf(p))
		}
		switch {
		case name != "" && len(v.Troubled)+len(v.Others) == 0:
		case p.State == report.Lost && time.Since(p.Seen) < recentLoss:
			lost = append(lost, v)
		case v.Failing():
			failing = append(failing, v)
		default:
			others = append(others, v)
		}
	}
	slices.Reverse(lost) // the latest first
	shown, next := slices.Concat(lost, failing, others), ""
	if shown = shown[min(skip, len(shown)):]; len(shown) > processesPerPage {
		shown, next = shown[:processesPerPage], fmt.Sprint(skip+processesPerPage)
	}
	return page{Template: "workers", Title: "Workers", Subtitle: "Each process reports its workers, their leases and their last error.", Data: struct {
		Name      string
		Processes []processView
		Pager     pager
	}{name, shown, r.pager("skip", next)}}, err
}
