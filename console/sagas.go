package console

import (
	"cmp"
	"context"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/daybook-go/daybook/internal/ops/browse"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/saga/admin"
)

var sagaFilters = []string{"stuck", "retrying", "paused", "running", "compensating", "completed", "compensated", "all"}

type sagaList struct {
	Saga, State string
	States      []string
	Counts      []admin.Count
	Instances   []admin.Summary
	More        []button // links to the sagas with further matches, if none is selected
	Pager       pager
	Filter      url.Values
	Outcomes    []sagaOutcome // those that instances in State can have
	Invalid     string
	Outlines    map[string]*flow.Outline // by saga
}

// addOutlines adds the steps of the listed sagas, and the sagas that have no instance yet.
func (d *sagaList) addOutlines(ctx context.Context, r *request) error {
	outlines, err := r.reader().SagaOutlines(ctx)
	d.Outlines = map[string]*flow.Outline{}
	for _, o := range outlines {
		d.Outlines[o.Saga] = &o
		if (d.Saga == "" || d.Saga == o.Saga) && !slices.ContainsFunc(d.Counts, func(c admin.Count) bool { return c.Saga == o.Saga }) {
			d.Counts = append(d.Counts, admin.Count{Saga: o.Saga})
		}
	}
	return err
}

// sagaTime returns the time by which an instance is sorted and filtered.
func sagaTime(s admin.Summary) time.Time { return cmp.Or(s.EndedAt, s.ChangedAt) }

// outcomesIn returns the outcomes by which the list of a state can be filtered.
func outcomesIn(state string) []sagaOutcome {
	switch state {
	case "all":
		return sagaOutcomes
	case "compensated":
		return sagaOutcomes[1:]
	}
	return nil
}

// Tab links to the list of another state. It keeps the filter, apart from an outcome that the state excludes.
func (d sagaList) Tab(state string) string {
	outcome := d.Filter.Get("outcome")
	if !slices.ContainsFunc(outcomesIn(state), func(o sagaOutcome) bool { return o.Name == outcome }) {
		outcome = ""
	}
	return address("sagas", maps.Clone(d.Filter), []any{"state", state, "outcome", outcome, "after", ""})
}

func sagasPage(ctx context.Context, r *request) (page, error) {
	d := &sagaList{Saga: r.param("saga"), State: cmp.Or(r.param("state"), "stuck"), States: sagaFilters, Filter: r.query}
	f := admin.Filter{Tenant: r.tenant(), Limit: 20, Outcome: r.param("outcome")}
	if d.Saga != "" {
		f.Limit = 50
		f.After = r.param("after")
	}
	if d.Saga+f.Outcome+r.param("since")+r.param("until") != "" {
		d.State = cmp.Or(r.param("state"), "all")
	}
	switch {
	case !slices.Contains(sagaFilters, d.State):
		return page{}, badRequest("State %q is unknown. Use one of: %s.", d.State, strings.Join(sagaFilters, ", "))
	case d.State == "stuck":
		f.Stuck = true
	case d.State == admin.ReasonPaused, d.State == admin.ReasonRetrying:
		f.Reason = d.State
	case d.State == "all":
		f.Newest = true
	default:
		f.State, f.Newest = d.State, true
	}
	d.Outcomes = outcomesIn(d.State)
	counts, err := admin.Counts(ctx, r.pool, admin.InSchema(r.schema))
	if err != nil {
		return page{}, err
	}
	d.Counts = slices.DeleteFunc(counts, func(c admin.Count) bool { return d.Saga != "" && c.Saga != d.Saga })
	p := page{Template: "sagas", Title: cmp.Or(d.Saga, "Sagas"), Data: d,
		Subtitle: "A saga runs a business process step by step. If a step fails, it compensates: it undoes the earlier steps."}
	if err := d.read(ctx, r, f); err != nil {
		failure := classify(err)
		if failure.status != http.StatusBadRequest {
			return page{}, err
		}
		d.Invalid = failure.Text // the form stays, so that the filter can be corrected
		p.status = failure.status
		p.Static = true
	}
	return p, d.addOutlines(ctx, r)
}

// read lists the instances that f and the request's period select, for each saga in d.Counts.
func (d *sagaList) read(ctx context.Context, r *request, f admin.Filter) error {
	since, sinceErr := browse.ParseTime("since", strings.TrimSpace(r.param("since")), time.Now())
	until, untilErr := browse.ParseTime("until", strings.TrimSpace(r.param("until")), time.Now())
	if err := cmp.Or(sinceErr, untilErr); err != nil {
		return err
	}
	if f.Newest { // a list by problem takes no period, so its pages are filtered below
		f.Since, f.Until = since, until
	}
	for _, c := range d.Counts {
		f.Saga = c.Saga
		found, err := admin.List(ctx, r.pool, f, admin.InSchema(r.schema))
		if err != nil {
			return err
		}
		for _, s := range found.Sagas {
			if at := sagaTime(s); !at.Before(since) && (until.IsZero() || at.Before(until)) {
				d.Instances = append(d.Instances, r.hideSummaryErrors(s))
			}
		}
		if d.Saga != "" {
			d.Pager = r.pager("after", found.Next)
		} else if found.Next != "" {
			d.More = append(d.More, button{Label: "More of " + c.Saga, URL: r.addressWith("saga", c.Saga, "state", d.State)})
		}
	}
	if f.Newest {
		slices.SortStableFunc(d.Instances, func(a, b admin.Summary) int { return sagaTime(b).Compare(sagaTime(a)) })
	}
	return nil
}
