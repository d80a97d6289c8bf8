package console

import (
	"context"
	"fmt"
	"slices"

	"github.com/daybook-go/daybook/internal/command/dispatch/commandadmin"
	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/internal/worker/report"
)

const resultsPerPage = 100

// resultTab selects one kind of work, or all kinds if Kind is empty.
type resultTab struct {
	Kind  report.WorkKind
	Label string
}

var resultTabs = []resultTab{
	{"", "All"},
	{report.CommandWork, "Commands"},
	{report.StepWork, "Saga steps"},
	{report.ReadWork, "Reads"},
	{report.JobWork, "Jobs"},
	{report.StoreWork, "Store"},
}

type resultRow struct{ overview.Result }

// Onward links to the page that says more about the work.
func (s resultRow) Onward() button {
	switch s.Kind {
	case report.CommandWork:
		return button{Label: "View failures in the queue", URL: link("commands", "state", commandadmin.Failed, "type", s.Name)}
	case report.StepWork:
		return button{Label: "View sagas", URL: link("sagas", "saga", s.Name)}
	case report.JobWork:
		return button{Label: "View schedule", URL: link("schedules", "from", s.Name)}
	case report.ReadWork:
		if saga, _ := registry.SagaOf(s.Name); saga != "" { // a caller can also wait for a saga's consumer
			return button{Label: "View sagas", URL: link("sagas", "saga", saga)}
		}
		return button{Label: "View projection", URL: link("projection", "name", s.Name)}
	}
	return button{Label: "View workers", URL: link("workers")}
}

// resultRows hides the errors that the user may not read.
func (r *request) resultRows(results []overview.Result) (rows []resultRow) {
	for _, result := range results {
		if result.LastError != nil {
			r.hideErrors(&result.LastError.Error)
		}
		rows = append(rows, resultRow{result})
	}
	return rows
}

// resultsPage lists how the work of the live processes has ended, the worst first.
func resultsPage(ctx context.Context, r *request) (page, error) {
	kind := report.WorkKind(r.param("kind"))
	if !slices.ContainsFunc(resultTabs, func(t resultTab) bool { return t.Kind == kind }) {
		return page{}, badRequest(`Parameter "kind" is %.100q. Use command, step, read, job or store.`, kind)
	}
	skip, err := r.intParam("skip")
	if err != nil {
		return page{}, err
	}
	results, err := overview.ReadResults(ctx, r.pool, r.schema, kind)
	if err != nil {
		return page{}, err
	}
	var next string
	results = results[min(skip, len(results)):]
	if len(results) > resultsPerPage {
		results = results[:resultsPerPage]
		next = fmt.Sprint(skip + resultsPerPage)
	}
	const subtitle = "How work has ended in the last five minutes, in all running processes. Failures and timeouts are faults; refusals are not."
	return page{Template: "results", Title: "Results", Subtitle: subtitle, Data: struct {
		Kind  report.WorkKind
		Tabs  []resultTab
		Rows  []resultRow
		Pager pager
	}{kind, resultTabs, r.resultRows(results), r.pager("skip", next)}}, nil
}

// workKindOf returns the kind of the failing work that a problem names. It is empty if the problem covers several works,
// or those of the store.
func workKindOf(s overview.Subject) report.WorkKind {
	switch {
	case s.CommandType != "":
		return report.CommandWork
	case s.Saga != "":
		return report.StepWork
	case s.Job != "":
		return report.JobWork
	case s.Consumer != "":
		return report.ReadWork
	}
	return ""
}

// faultsOf returns the work that has had faults in one live process.
func faultsOf(p report.Process) (faults []overview.Result) {
	for _, own := range slices.Concat(p.Results, p.Attempts) {
		result := overview.Result{Work: own.Work, Counts: own.Counts, Hanging: own.Hanging, LastError: own.LastError}
		if p.State == report.Alive && result.HasFaults() {
			faults = append(faults, result)
		}
	}
	return faults
}
