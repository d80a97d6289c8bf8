package console

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/internal/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/ops/browse"
	"github.com/daybook-go/daybook/internal/ops/commandadmin"
	"github.com/daybook-go/daybook/projection/admin"
	sagaadmin "github.com/daybook-go/daybook/saga/admin"
	"github.com/daybook-go/daybook/saga/schedule"
)

func searchPage(ctx context.Context, r *request) (page, error) {
	text := strings.TrimSpace(r.param("q"))
	if text == "" {
		return page{Redirect: link("streams")}, nil
	}
	key := r.param("q")
	if tenant := r.tenant(); tenant != "" && tenancy.OfKey(text) != tenant {
		key = tenancy.Prefix(tenant, tenancy.Trim(tenant, text))
	}
	matches, err := r.reader().Search(ctx, key)
	if err != nil {
		return page{}, err
	} else if r.hasTenants && matches.Empty() && !strings.Contains(key, "/") {
		r.notice = "To find a stream or saga, put its tenant before the key, as in `acme/812`."
	}
	matches.Prefixed = slices.DeleteFunc(matches.Prefixed, func(s browse.Stream) bool { return r.tenant() != "" && tenancy.OfKey(s.ID) != r.tenant() })
	names, err := searchNames(ctx, r, text)
	if err != nil {
		return page{}, err
	}
	if id, err := uuid.Parse(text); err == nil {
		if c, err := r.commands().Get(ctx, id); err == nil {
			names = append(names, nameMatch{c.State + " command", c.Type + " " + c.Target, link("command", "id", id)})
		} else if !errors.Is(err, commandadmin.ErrNotFound) && r.omitCommands(err) != nil {
			return page{}, err
		}
	}
	t, err := r.reader().Trace(ctx, browse.TraceQuery{ID: text, Tenant: r.tenant(), Scan: previewScan, Limit: eventsPerPage})
	r.hideMatchErrors(ctx, matches)
	r.hideTraceErrors(ctx, t)
	if len(matches.Sagas) == 0 {
		matches.Sagas = t.Sagas
	}
	return page{Template: "search", Title: "Results for “" + text + "”", Data: struct {
		browse.Matches
		Names []nameMatch
		Tree  traceView
	}{matches, names, traceView{Trace: t}}}, err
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
	sagas, err := sagaadmin.Names(ctx, r.pool, sagaadmin.InSchema(r.schema))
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
