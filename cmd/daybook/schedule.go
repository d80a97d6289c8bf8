package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/spf13/cobra"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/ops/scheduleadmin"
)

func scheduleCommand(s *settings) *cobra.Command {
	return listingCommand(s, "schedule", "List, run, pause and remove scheduled jobs", scheduleListCommand, scheduleShowCommand(s),
		scheduleRunCommand(s), schedulePauseCommand(s), scheduleResumeCommand(s), scheduleRemoveCommand(s))
}

func (s *settings) withSchedules(ctx context.Context, f func(scheduleadmin.Admin) error) error {
	return s.addRemedy(s.withDatabase(ctx, func(db *pgxpool.Pool) error { return f(scheduleadmin.Admin{DB: db, Schema: s.schema}) }))
}

type schedulePage struct {
	Schedules []scheduleadmin.Schedule `json:"schedules"`
	// Next is the value of --after for the next page.
	Next string `json:"next,omitempty"`
}

func scheduleListCommand(s *settings) *cobra.Command {
	var f scheduleadmin.Filter
	var p paging
	cmd := &cobra.Command{Use: "list [JOB]", Short: "List the schedules, with their next and last runs", Args: namedArgs("[JOB]"), RunE: func(cmd *cobra.Command, args []string) error {
		if err := p.validate(); err != nil {
			return err
		}
		if len(args) > 0 {
			f.Job = args[0]
		}
		return s.withSchedules(cmd.Context(), func(a scheduleadmin.Admin) error {
			list, next, err := readPages(p, func(after string, limit int) ([]scheduleadmin.Schedule, string, error) {
				f.After = after
				f.Limit = limit
				return a.List(cmd.Context(), f)
			})
			return printResult(s, schedulePage{list, next}, err, printSchedulePage)
		})
	}}
	cmd.Flags().StringVar(&f.Tenant, "tenant", "", "only schedules of the tenant with this `NAME`")
	p.addFlags(cmd, "maximum number of schedules")
	s.addOutputFlag(cmd)
	return withHelp(cmd, `List the schedules. A job with tenants has one for each tenant. LAST RUN is the
slot of the latest run that has succeeded or failed.

Exit codes: 0 done, 1 failed, 2 the job or tenant has no schedule.`, "schedule list", "schedule list invoices --tenant acme -o json")
}

func printSchedulePage(out io.Writer, p schedulePage, now time.Time) error {
	if len(p.Schedules) == 0 {
		return printLine(out, "no schedules")
	}
	if err := printScheduleTable(out, p.Schedules, now); err != nil || p.Next == "" {
		return err
	}
	return printf(out, "more: %s\n", safetext.Command("--after %s", p.Next))
}

func printScheduleTable(out io.Writer, list []scheduleadmin.Schedule, now time.Time) error {
	w := newTable(out, "JOB", "TENANT", "CRON", "ZONE", "STATE", "NEXT", "LAST RUN", "RESULT")
	for _, c := range list {
		next := formatDue(c.Next, now)
		if c.Paused {
			next = "-"
		}
		printf(w, "%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\n", sanitize(c.Job, 100), sanitize(orDash(c.Tenant), 80), sanitize(c.Cron, 80), sanitize(c.Zone, 80),
			scheduleState(c), next, formatSlot(c.Last.Slot), orDash(c.Last.State))
	}
	return w.Flush()
}

func scheduleState(c scheduleadmin.Schedule) string {
	var states []string
	if c.Paused {
		states = append(states, "paused")
	}
	if c.TenantState != "" && c.TenantState != tenancy.Active {
		states = append(states, "tenant "+string(c.TenantState))
	}
	if !c.Defined {
		states = append(states, "no process")
	}
	if c.Open > 0 {
		states = append(states, pluralize(c.Open, "open run"))
	}
	return cmp.Or(strings.Join(states, ", "), "scheduled")
}

func formatSlot(slot time.Time) string {
	if slot.IsZero() {
		return "-"
	}
	return slot.Format(time.RFC3339)
}

// jobDetail is the result of "schedule show". A job that has been removed has only actions.
type jobDetail struct {
	Job           string                   `json:"job"`
	Schedules     []scheduleadmin.Schedule `json:"schedules"`
	MoreSchedules bool                     `json:"more_schedules"`
	Pauses        []scheduleadmin.Paused   `json:"pauses"`
	Runs          []scheduleadmin.Run      `json:"runs"`
	Actions       []scheduleadmin.Action   `json:"actions"`
}

func scheduleShowCommand(s *settings) *cobra.Command {
	var tenant string
	var p paging
	cmd := &cobra.Command{Use: "show JOB", Short: "Show a job's recent runs, and what operators have done to it", Args: namedArgs("JOB"), RunE: func(cmd *cobra.Command, args []string) error {
		if err := p.validate(); err != nil {
			return err
		}
		return s.withSchedules(cmd.Context(), func(a scheduleadmin.Admin) error {
			d, err := readJobDetail(cmd.Context(), a, scheduleadmin.Filter{Job: args[0], Tenant: tenant, Limit: p.limit})
			return printResult(s, d, err, s.printJobDetail)
		})
	}}
	cmd.Flags().StringVar(&tenant, "tenant", "", "only the schedule of the tenant with this `NAME`")
	cmd.Flags().IntVar(&p.limit, "limit", 20, "maximum number of schedules, of runs and of actions")
	s.addOutputFlag(cmd)
	return withHelp(cmd, `Show a job's schedules, its latest runs with their errors, and who has run,
paused, resumed or removed it, when and why. The actions outlive the job.

Exit codes: 0 done, 1 failed, 2 the job or tenant has no schedule.`, "schedule show nightly-report", "schedule show invoices --tenant acme --limit 100")
}

func readJobDetail(ctx context.Context, a scheduleadmin.Admin, f scheduleadmin.Filter) (d jobDetail, err error) {
	d.Job = f.Job
	if d.Actions, err = a.History(ctx, f.Job, f.Tenant, f.Limit); err != nil {
		return d, err
	}
	list, next, err := a.List(ctx, f)
	existed := slices.ContainsFunc(d.Actions, func(x scheduleadmin.Action) bool { return f.Tenant == "" || x.Tenant == f.Tenant })
	if err != nil && !(existed && errors.Is(err, scheduleadmin.ErrNotFound)) {
		return d, err
	}
	d.Schedules = append([]scheduleadmin.Schedule{}, list...)
	d.MoreSchedules = next != ""
	if d.Pauses, err = a.Pauses(ctx, f.Job, f.Tenant, f.Limit); err != nil {
		return d, err
	}
	d.Runs, err = a.Runs(ctx, f.Job, f.Tenant, f.Limit)
	return d, err
}

func (s *settings) printJobDetail(out io.Writer, d jobDetail, now time.Time) error {
	w, field := newFieldList(out)
	field("job", "%s", d.Job)
	if len(d.Schedules) == 0 {
		field("state", "has no schedule any more")
	} else {
		field("missed", "%s", d.Schedules[0].Missed)
		field("overlap", "%s", d.Schedules[0].Overlap)
	}
	for _, p := range d.Pauses {
		text := "since " + formatTime(p.Since, now)
		if p.Tenant != "" {
			text = "for " + p.Tenant + " " + text
		}
		if p.Actor != "" {
			text += fmt.Sprintf(" by %s: %s", p.Actor, p.Reason)
		}
		field("paused", "%s", text)
	}
	errs := []error{w.Flush()}
	if len(d.Schedules) > 0 {
		errs = append(errs, printLine(out), printScheduleTable(out, d.Schedules, now))
	}
	if d.MoreSchedules {
		errs = append(errs, printf(out, "more: %s\n", s.hint(safetext.Command("daybook schedule list %s", d.Job))))
	}
	if len(d.Runs) > 0 {
		errs = append(errs, printLine(out), printRuns(out, d.Runs))
	}
	return errors.Join(append(errs, printScheduleActions(out, d.Actions))...)
}

func printRuns(out io.Writer, runs []scheduleadmin.Run) error {
	w := newTable(out, "SLOT", "TENANT", "STATE", "STARTED BY", "ATTEMPTS", "TOOK", "ERROR")
	for _, r := range runs {
		by := "schedule"
		if !r.RequestedAt.IsZero() {
			by = "operator"
		}
		took := "-"
		if !r.StartedAt.IsZero() && !r.EndedAt.IsZero() {
			took = r.EndedAt.Sub(r.StartedAt).Round(time.Millisecond).String()
		}
		printf(w, "%s\t%s\t%s\t%s\t%d\t%s\t%s\n", formatSlot(r.Slot), sanitize(orDash(r.Tenant), 80), r.State, by, r.Attempts, took, sanitize(orDash(r.Error), 200))
	}
	return w.Flush()
}

func printScheduleActions(out io.Writer, actions []scheduleadmin.Action) error {
	return printSection(out, actions, []string{"WHEN", "ACTION", "TENANT", "ACTOR", "REASON", "RESULT"}, func(w io.Writer, a scheduleadmin.Action) {
		printf(w, "%s\t%s\t%s\t%s\t%s\t%s\n", a.At.Format(time.RFC3339), a.Action, sanitize(orDash(a.Tenant), 80), sanitize(a.Actor, 80), sanitize(a.Reason, 200), a.Result)
	})
}
