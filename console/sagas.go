package console

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/daybook-go/daybook/saga/admin"
)

var sagaFilters = []string{"stuck", "retrying", "paused", "running", "compensating", "completed", "compensated", "all"}

type sagaList struct {
	Saga, State string
	States      []string
	Counts      []admin.Count
	Instances   []sagaRow
	More        []string // sagas with further matches, if none is selected
	Pager       pager
}

type sagaRow struct{ admin.Summary }

func (s sagaRow) Status() string { return sagaStatus(s.State, s.Reason, s.Stuck) }

func sagaStatus(state, reason string, stuck bool) string {
	switch {
	case reason == admin.ReasonPaused, reason == admin.ReasonRetrying:
		return reason
	case stuck:
		return "stuck"
	}
	return state
}

func sagasPage(ctx context.Context, r *request) (page, error) {
	d := sagaList{Saga: r.param("saga"), State: cmp.Or(r.param("state"), "stuck"), States: sagaFilters}
	f := admin.Filter{Tenant: r.tenant(), Limit: 20}
	if d.Saga != "" {
		d.State, f.Limit, f.After = cmp.Or(r.param("state"), "all"), 50, r.param("after")
	}
	switch {
	case !slices.Contains(sagaFilters, d.State):
		return page{}, badRequest("State %q is unknown. Use one of: %s.", d.State, strings.Join(sagaFilters, ", "))
	case d.State == "stuck":
		f.Stuck = true
	case d.State == admin.ReasonPaused, d.State == admin.ReasonRetrying:
		f.Reason = d.State
	case d.State != "all":
		f.State = d.State
	}
	counts, err := admin.Counts(ctx, r.pool, admin.InSchema(r.schema))
	if err != nil {
		return page{}, err
	}
	d.Counts = slices.DeleteFunc(counts, func(c admin.Count) bool { return d.Saga != "" && c.Saga != d.Saga })
	for _, c := range d.Counts {
		f.Saga = c.Saga
		found, err := admin.List(ctx, r.pool, f, admin.InSchema(r.schema))
		if err != nil {
			return page{}, err
		}
		for _, s := range found.Sagas {
			r.hideSagaProblem(ctx, s.Saga, s.Key, s.Reason, s.Letter, &s.Text)
			d.Instances = append(d.Instances, sagaRow{s})
		}
		if d.Saga != "" {
			d.Pager = r.pager("after", found.Next)
		} else if found.Next != "" {
			d.More = append(d.More, c.Saga)
		}
	}
	return page{Template: "sagas", Title: cmp.Or(d.Saga, "Sagas"), Data: d,
		Subtitle: "A saga runs a business process step by step. If a step fails, it compensates: it undoes the earlier steps."}, nil
}
