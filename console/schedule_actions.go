package console

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/daybook-go/daybook/internal/ops/scheduleadmin"
	"github.com/daybook-go/daybook/internal/worker/jobtimer"
)

func (r *request) schedules() scheduleadmin.Admin {
	return scheduleadmin.Admin{DB: r.pool, Schema: r.schema}
}

// scheduleActivity returns the actions on a schedule, or on all if job is empty.
func scheduleActivity(ctx context.Context, r *request, job, tenant string) (all []activity, _ error) {
	actions, err := r.schedules().History(ctx, job, tenant, 100)
	for _, a := range actions {
		entry := activity{At: a.At, Actor: a.Actor, Action: string(a.Action), Reason: a.Reason, State: "done", Result: a.Result}
		if a.Action == scheduleadmin.Start { // the record does not say how the run ends
			entry.State = "requested"
		}
		if job == "" {
			entry.Target = "job " + jobtimer.Title(a.Job, a.Tenant)
			entry.URL = link("schedules", "from", a.Job+"/"+a.Tenant)
		} else if a.Tenant != tenant {
			entry.Action += " (all tenants)"
		}
		all = append(all, entry)
	}
	return all, err
}

// buttons returns the actions on a schedule, and on its whole job if it belongs to a tenant.
func (d scheduleData) buttons() (all []button) {
	add := func(label, style string, verb scheduleadmin.Verb, tenant string, pairs ...any) {
		all = append(all, button{label, link("schedule-"+string(verb), append(pairs, "job", d.Job, "tenant", tenant)...), style})
	}
	toggle := func(suffix, tenant string) {
		if slices.ContainsFunc(d.Pauses, func(p scheduleadmin.Paused) bool { return p.Tenant == tenant }) {
			add("Resume"+suffix, "primary", scheduleadmin.Resume, tenant)
		} else {
			add("Pause"+suffix, "", scheduleadmin.Pause, tenant)
		}
	}
	if d.Orphaned {
		add("Remove", "danger", scheduleadmin.Remove, d.Tenant)
	} else {
		add("Run now", "", scheduleadmin.Start, d.Tenant, "extra", "1")
	}
	toggle("", d.Tenant)
	if d.Tenant == "" {
		return all
	}
	if d.Orphaned {
		add("Remove for all tenants", "danger", scheduleadmin.Remove, "")
	} else {
		add("Run for all tenants", "", scheduleadmin.Start, "")
	}
	toggle(" for all tenants", "")
	return all
}

func scheduleAction(verb scheduleadmin.Verb) actionFunc {
	return func(ctx context.Context, r *request) (action, error) {
		request, err := r.scheduleRequest(verb)
		if err != nil {
			return action{}, err
		}
		plan, err := r.schedules().Plan(ctx, request)
		if errors.Is(err, scheduleadmin.ErrNotFound) {
			return action{}, notFound("Cannot %v.", err)
		} else if errors.Is(err, scheduleadmin.ErrRefused) {
			return action{}, conflict("Cannot %v.", err)
		} else if err != nil {
			return action{}, err
		}
		a := action{
			Button: strings.ToUpper(string(verb[:1])) + string(verb[1:]), Text: strings.TrimSpace(plan.Effect + " " + plan.Risk), Danger: plan.Risk != "",
			Facts: []fact{{"Job", plan.Job}}, State: plan.State, Back: link("schedules"),
		}
		a.Title = a.Button + " " + jobtimer.Title(plan.Job, plan.Tenant) + "?"
		if plan.Tenant != "" {
			a.Facts = append(a.Facts, fact{"Tenant", plan.Tenant})
		}
		if len(plan.Runs) == 1 {
			a.Back = link("schedule", "job", plan.Job, "tenant", plan.Runs[0].Tenant)
		}
		a.Run = func(ctx context.Context, reason string) (string, error) {
			done, err := r.schedules().Apply(ctx, plan, r.user.Name, reason)
			return done.Result, err
		}
		return a, nil
	}
}

func (r *request) scheduleRequest(verb scheduleadmin.Verb) (scheduleadmin.Request, error) {
	request := scheduleadmin.Request{Verb: verb, Job: r.param("job"), Tenant: r.param("tenant"), Extra: r.param("extra") != ""}
	if request.Job == "" {
		return request, badRequest("No job is given. Choose one on the page Schedules.")
	}
	if text := r.param("slot"); text != "" {
		slot, err := time.Parse(time.RFC3339, text)
		if err != nil || request.Extra {
			return request, badRequest(`Parameter "slot" is %.100q. Use a time such as 2026-01-31T12:00:00Z, and no parameter "extra".`, text)
		}
		request.Slot = slot
	}
	return request, nil
}
