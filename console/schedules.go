package console

import (
	"context"
	"strings"
	"time"

	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/internal/ops/scheduleadmin"
	"github.com/daybook-go/daybook/saga/schedule"
)

// scheduleRows limits each table of the schedule pages.
const scheduleRows = 50

type schedulesData struct {
	Schedules  []scheduleData
	Summary    schedule.Summary
	Pauses     []scheduleadmin.Paused
	Timers     []overview.Timer
	MoreTimers bool
	Pager      pager
}

type scheduleData struct {
	schedule.Schedule
	Runs  []schedule.Record // the latest first
	Pager pager
	// Pauses and History are set only on the schedule's own page.
	Pauses  []scheduleadmin.Paused
	History []activity
}

func schedulesPage(ctx context.Context, r *request) (page, error) {
	in := schedule.InSchema(r.schema)
	job, tenant, _ := strings.Cut(r.param("from"), "/") // a job's name has no slash
	list, err := schedule.List(ctx, r.pool, in, schedule.From(job, tenant), schedule.AtMost(scheduleRows+1))
	if err != nil {
		return page{}, err
	}
	var next string
	if len(list) > scheduleRows {
		list, next = list[:scheduleRows], list[scheduleRows].Job+"/"+list[scheduleRows].Tenant
	}
	d := schedulesData{Pager: r.pager("from", next)}
	for _, s := range list {
		runs, err := schedule.History(ctx, r.pool, s.Job, in, schedule.OfTenant(s.Tenant), schedule.AtMost(1))
		if err != nil {
			return page{}, err
		}
		d.Schedules = append(d.Schedules, scheduleData{Schedule: s, Runs: runs})
	}
	if d.Summary, err = schedule.Summarize(ctx, r.pool, in, schedule.AtMost(scheduleRows)); err != nil {
		return page{}, err
	}
	if d.Pauses, err = r.schedules().Pauses(ctx, "", "", scheduleRows); err != nil {
		return page{}, err
	}
	d.Timers, err = overview.ListOverdueTimers(ctx, r.pool, r.schema, scheduleRows+1)
	if d.MoreTimers = len(d.Timers) > scheduleRows; d.MoreTimers {
		d.Timers = d.Timers[:scheduleRows]
	}
	for i := range d.Summary.Troubled {
		r.hideErrors(&d.Summary.Troubled[i].Error)
	}
	for i := range d.Timers {
		r.hideErrors(&d.Timers[i].Error)
	}
	return page{Template: "schedules", Title: "Schedules", Subtitle: "Cron jobs, and saga timers that should have fired.", Data: d}, err
}

func schedulePage(ctx context.Context, r *request) (page, error) {
	in, job, tenant := schedule.InSchema(r.schema), r.param("job"), r.param("tenant")
	list, err := schedule.List(ctx, r.pool, in, schedule.From(job, tenant), schedule.AtMost(1))
	if err != nil {
		return page{}, err
	}
	if len(list) == 0 || list[0].Job != job || list[0].Tenant != tenant {
		return page{}, notFound("There is no schedule with job %q and tenant %q.", job, tenant)
	}
	options := []schedule.Option{in, schedule.OfTenant(tenant), schedule.AtMost(scheduleRows + 1)}
	if cursor := r.param("before"); cursor != "" {
		before, err := time.Parse(time.RFC3339Nano, cursor)
		if err != nil {
			return page{}, badRequest(`Parameter "before" is %q. Use a time such as 2026-01-31T12:00:00Z.`, cursor)
		}
		options = append(options, schedule.Before(before))
	}
	runs, err := schedule.History(ctx, r.pool, job, options...)
	if err != nil {
		return page{}, err
	}
	var next string
	if len(runs) > scheduleRows {
		runs, next = runs[:scheduleRows], runs[scheduleRows-1].Slot.Format(time.RFC3339Nano)
	}
	for i := range runs {
		r.hideErrors(&runs[i].Error)
	}
	d := scheduleData{Schedule: list[0], Runs: runs, Pager: r.pager("before", next)}
	if d.Pauses, err = r.schedules().Pauses(ctx, job, tenant, scheduleRows); err != nil {
		return page{}, err
	}
	d.History, err = scheduleActivity(ctx, r, job, tenant)
	p := page{Template: "schedule", Title: job, Actions: d.buttons(), Data: d}
	if d.Paused {
		p.Badge = "paused"
	}
	return p, err
}
