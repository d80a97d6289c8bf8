package overview

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/ops/scheduleadmin"
	"github.com/daybook-go/daybook/internal/worker/jobtimer"
	"github.com/daybook-go/daybook/saga/schedule"
)

// Schedules summarizes the cron schedules.
type Schedules struct {
	Total int     `json:"total"`
	Late  Backlog `json:"late"`
	// Failed counts the schedules whose last run failed.
	Failed int `json:"failed"`
	// Removed counts the late or failed schedules that no process defines, although a scheduler runs. Their rows outlive
	// the job or tenant, so Late and Failed leave them out.
	Removed int `json:"removed"`
	// Paused counts the schedules that an operator has paused.
	Paused int `json:"paused"`
	// Summary names the first of the late and failed ones, including removed ones.
	Summary schedule.Summary `json:"-"`

	mostLate, failed schedule.Trouble
	removed          schedule.Trouble
	pauses           []scheduleadmin.Paused
}

func (r *reader) readSchedules(ctx context.Context) error {
	all, err := schedule.Summarize(ctx, r.tx, schedule.InSchema(r.Schema), schedule.AtMost(maxCounted))
	s := Schedules{Total: all.Schedules, Summary: all}
	var running bool
	if err == nil && all.Schedules > 0 {
		err = r.row(ctx, `SELECT `+scheduleadmin.SchedulerRunsSQL+`, `+scheduleadmin.PausedCountSQL, nil, &running, &s.Paused)
	}
	if err == nil && s.Paused > 0 {
		s.pauses, err = scheduleadmin.Admin{DB: r.tx, Schema: r.Schema}.Pauses(ctx, "", "", maxListed)
		err = r.tolerate(err, "paused_jobs", "schedule_actions")
	}
	for _, t := range all.Troubled { // sorted by lateness, worst first
		if t.Orphaned && running {
			s.Removed++
			s.removed = cmp.Or(s.removed, t)
			continue
		}
		if t.Late > 0 {
			s.Late.add(Backlog{1, t.Late, all.More > 0})
			s.mostLate = cmp.Or(s.mostLate, t)
		}
		if !t.Failed.IsZero() {
			s.Failed++
			s.failed = cmp.Or(s.failed, t)
		}
	}
	if extra := len(all.Troubled) - maxListed; extra > 0 {
		s.Summary.Troubled, s.Summary.More = slices.Clone(all.Troubled[:maxListed]), all.More+extra
	}
	r.Schedules = s
	return err
}

// ifJobRemoved is the last sentence of a remedy.
func ifJobRemoved(job string) string {
	return " If you removed the job, run " + scheduleadmin.Command(scheduleadmin.Remove, job, "") + "."
}

func (r *Reading) checkSchedules() {
	s := r.Schedules
	if s.Late.Count > 0 {
		t, remedy := s.mostLate, startWorkers
		if t.Orphaned {
			remedy = "No running process has this job. Start one." + ifJobRemoved(t.Job)
		} else if t.Open {
			remedy = "An earlier run has not finished. Check the job's log, and " + suggest("daybook schedule show %s", t.Job) + "."
		}
		r.report(Problem{Subject: Subject{Job: t.Job}, Age: t.Late}, Warning, ScheduleLate,
			fmt.Sprintf("Schedule %s is %s late%s.", t.Job, Span(t.Late), among(int(s.Late.Count), "late")), remedy)
	}
	if t := s.failed; s.Failed > 0 {
		remedy := "Fix the job, and repeat the run with " + scheduleadmin.Command(scheduleadmin.Start, t.Job, "") + ". A successful run clears this warning."
		r.report(Problem{Subject: Subject{Job: t.Job}, Detail: t.Error, Age: r.age(t.Failed)}, Warning, ScheduleFailed,
			fmt.Sprintf("The last run of schedule %s failed%s.", t.Job, among(s.Failed, "failed")), remedy+ifJobRemoved(t.Job))
	}
	if t := s.removed; s.Removed > 0 {
		r.report(Problem{}, Info, ScheduleLate, fmt.Sprintf("The store has %s that no running process defines.", count(s.Removed, "schedule")),
			"If you removed the job or tenant, run "+scheduleadmin.Command(scheduleadmin.Remove, t.Job, t.Tenant)+". Otherwise, start the process that has the job.")
	}
	for _, p := range s.pauses {
		about := Problem{Subject: Subject{Job: p.Job}, Detail: p.Reason, Age: r.age(p.Since)}
		summary := fmt.Sprintf("Schedule %s was paused %s ago", safetext.Shorten(jobtimer.Title(p.Job, p.Tenant), 200), Span(about.Age))
		if p.Actor != "" {
			summary += " by " + safetext.Shorten(p.Actor, 80)
		}
		r.report(about, Info, WorkPaused, summary+".", "Resume it with "+scheduleadmin.Command(scheduleadmin.Resume, p.Job, p.Tenant)+".")
	}
}
