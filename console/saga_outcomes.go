package console

import (
	"slices"

	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/saga/admin"
)

// sagaOutcome is an outcome with its label.
type sagaOutcome struct{ Name, Label string }

var sagaOutcomes = []sagaOutcome{
	{admin.OutcomeCompleted, "Completed"},
	{admin.OutcomeRefusal, "Compensated by a refusal"},
	{admin.OutcomeFault, "Compensated by a fault"},
	{admin.OutcomeCancelled, "Cancelled"},
	{admin.OutcomeUnknown, "Cause unknown"},
}

// endedTable has the recently ended instances of each saga. Its columns are the first three outcomes, and the others if
// they occur.
type endedTable struct {
	Columns []sagaOutcome
	Rows    []endedRow
}

type endedRow struct {
	Saga string
	overview.Ended
	Shares []outcomeShare
}

type outcomeShare struct {
	sagaOutcome
	Count        int
	Percent, URL string
}

func countOutcomes(e overview.Ended) map[string]int {
	return map[string]int{
		admin.OutcomeCompleted: e.Completed, admin.OutcomeRefusal: e.Refusal, admin.OutcomeFault: e.Fault,
		admin.OutcomeCancelled: e.Cancelled, admin.OutcomeUnknown: e.Unknown,
	}
}

// EndedSagas returns a table without rows if no instance has recently ended.
func (d overviewData) EndedSagas() (table endedTable) {
	for n, o := range sagaOutcomes {
		occurs := func(s overview.Saga) bool { return countOutcomes(s.Ended)[o.Name] > 0 }
		if n < 3 || slices.ContainsFunc(d.Sagas, occurs) {
			table.Columns = append(table.Columns, o)
		}
	}
	for _, s := range d.Sagas {
		if s.Ended.Total() == 0 {
			continue
		}
		row := endedRow{Saga: s.Saga, Ended: s.Ended}
		for _, o := range table.Columns {
			n := countOutcomes(s.Ended)[o.Name]
			list := link("sagas", "saga", s.Saga, "outcome", o.Name, "since", overview.Span(overview.EndedWindow))
			row.Shares = append(row.Shares, outcomeShare{o, n, overview.Share(int64(n), int64(row.Total())), list})
		}
		table.Rows = append(table.Rows, row)
	}
	return table
}

// hasFaults reports whether a fault has recently ended an instance of the saga.
func (d overviewData) hasFaults(saga string) bool {
	return slices.ContainsFunc(d.Sagas, func(s overview.Saga) bool { return s.Saga == saga && s.Ended.Fault > 0 })
}
