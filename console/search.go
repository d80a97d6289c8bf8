package console

import (
	"context"
	"slices"
	"strings"

	"github.com/daybook-go/daybook/internal/ops/browse"
	"github.com/daybook-go/daybook/internal/ops/sagatools"
	"github.com/daybook-go/daybook/projection/admin"
	sagaadmin "github.com/daybook-go/daybook/saga/admin"
	"github.com/daybook-go/daybook/saga/schedule"
)

// keyMatches is what one store has under a key, or about a stream.
type keyMatches struct {
	browse.Overview
	Commands []commandView
}

// viewOverview hides what the user may not read.
func (r *request) viewOverview(o browse.Overview) (keyMatches, error) {
	r.hideMatchErrors(o.Matches)
	for i := range o.Requests {
		r.hideErrors(&o.Requests[i].Reason)
	}
	return keyMatches{o, r.viewCommands(o.Commands)}, r.omitCommands(o.Denied)
}

func (r *request) searchQuery() browse.SearchQuery {
	return browse.SearchQuery{Text: r.param("q"), Tenant: r.tenant(), After: r.param("after")}
}

// searchKey searches the store of r, and hides what its user may not read.
func searchKey(ctx context.Context, r *request, q browse.SearchQuery) (keyMatches, error) {
	o, err := r.reader().OfKey(ctx, q)
	if err != nil {
		return keyMatches{}, err
	}
	return r.viewOverview(o)
}

func searchTitle(text string) string { return "Results for “" + text + "”" }

// searchPage does not refresh itself, because it can look a key up in thousands of tenants.
func searchPage(ctx context.Context, r *request) (page, error) {
	text := strings.TrimSpace(r.param("q"))
	if text == "" {
		return page{Redirect: link("streams")}, nil
	}
	matches, err := searchKey(ctx, r, r.searchQuery())
	if err != nil {
		return page{}, err
	}
	names, err := searchNames(ctx, r, text)
	if err != nil {
		return page{}, err
	}
	t, err := r.reader().Trace(ctx, browse.TraceQuery{ID: text, Tenant: r.tenant(), Scan: previewScan, Limit: eventsPerPage})
	r.hideTraceErrors(t)
	if len(matches.Sagas) == 0 {
		matches.Sagas = t.Sagas
	}
	return page{Template: "search", Title: searchTitle(text), Static: true, Data: struct {
		keyMatches
		After string
		Names []nameMatch
		Tree  traceView
	}{matches, r.param("after"), names, traceView{Trace: t}}}, err
}

type nameMatch struct{ Kind, Name, URL string }

// searchNames finds the projections, sagas and schedules whose name contains text, ignoring case.
func searchNames(ctx context.Context, r *request, text string) (found []nameMatch, err error) {
	versions, err := admin.New(r.pool, r.schema).List(ctx)
	if err != nil {
		return nil, err
	}
	for _, v := range versions {
		found = append(found, nameMatch{"projection", v.Name, link("projection", "name", v.Name)})
	}
	sagas, err := sagatools.Names(ctx, r.pool, sagaadmin.InSchema(r.schema))
	if err != nil {
		return nil, err
	}
	for _, name := range sagas {
		found = append(found, nameMatch{"saga", name, link("sagas", "saga", name)})
	}
	jobs, err := scheduleNames(ctx, r)
	if err != nil {
		return nil, err
	}
	found, text = append(found, jobs...), strings.ToLower(text)
	return slices.DeleteFunc(slices.Compact(found), func(m nameMatch) bool { return !strings.Contains(strings.ToLower(m.Name), text) }), nil
}

// scheduleNames lists the scheduled jobs. It reads one schedule per job, however many tenants the job has.
func scheduleNames(ctx context.Context, r *request) (found []nameMatch, err error) {
	for from := ""; ; {
		list, err := schedule.List(ctx, r.pool, schedule.InSchema(r.schema), schedule.From(from, ""), schedule.AtMost(1))
		if len(list) == 0 {
			return found, err
		}
		job := list[0].Job
		url := link("schedule", "job", job)
		if list[0].Tenant != "" {
			url = link("schedules", "from", job)
		}
		found, from = append(found, nameMatch{"schedule", job, url}), job+"\x01" // the next name in byte order
	}
}
