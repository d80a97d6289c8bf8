package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/ops/scheduleadmin"
)

// scheduleAction is an action on a scheduled job, with its flags.
type scheduleAction struct {
	*settings
	actionFlags
	waitFlags
	request scheduleadmin.Request
	slot    string
}

func newScheduleAction(s *settings, verb scheduleadmin.Verb, short string) (*scheduleAction, *cobra.Command) {
	a := &scheduleAction{settings: s, request: scheduleadmin.Request{Verb: verb}}
	cmd := &cobra.Command{Use: string(verb) + " JOB --reason WHY", Short: short, Args: namedArgs("JOB"), RunE: a.run}
	cmd.Flags().StringVar(&a.request.Tenant, "tenant", "", "only the schedule of the tenant with this `NAME` (default all)")
	a.addAuditFlags(cmd, true)
	s.addOutputFlag(cmd)
	return a, cmd
}

func scheduleRunCommand(s *settings) *cobra.Command {
	a, cmd := newScheduleAction(s, scheduleadmin.Start, "Repeat a job's failed run, or start an extra one")
	cmd.Flags().StringVar(&a.slot, "slot", "", "repeat the failed run for this `TIME`, as \"schedule show\" prints it")
	cmd.Flags().BoolVar(&a.request.Extra, "extra", false, "start an extra run, even if the last one has failed")
	exclude(cmd, "extra", []string{"slot"}, "give one of them")
	a.addBulkFlags(cmd)
	a.addWaitFlags(cmd, "the run", false)
	return withHelp(cmd, `Repeat the job's last run if it has failed. The job sees the same slot and its
saved progress, and commands that it has already sent take effect only once.
Otherwise, start an extra run, whose slot is the current time.

Without --tenant, this repeats the failed runs of all tenants. If there are none,
it starts an extra run for each. More than one run needs confirmation. So does a
run whose idempotency keys may have expired.

A running process must define the job. If another run has not ended, the job's
Overlap applies: Forbid refuses this one, and Replace cancels the other. A paused
job can be run, and stays paused.

Exit codes: 0 done, 1 failed, 2 refused or not found, 3 an awaited run did not
succeed, 130 interrupted.`,
		`schedule run nightly-report --reason "the disk has space again" --wait`,
		`schedule run invoices --tenant acme --slot 2026-01-31T02:30:00Z --reason "ticket 1093"`)
}

func schedulePauseCommand(s *settings) *cobra.Command {
	_, cmd := newScheduleAction(s, scheduleadmin.Pause, "Stop starting the runs of a job")
	return withHelp(cmd, `Pause a job. No further run starts, in any process, until it is resumed. A run
that has started continues, with its retries. The pause outlasts restarts and
deployments. Without --tenant, it also covers tenants that are added later.

Exit codes: 0 done, 1 failed, 2 not found or paused already.`, `schedule pause invoices --reason "the tax rates are wrong"`)
}

func scheduleResumeCommand(s *settings) *cobra.Command {
	_, cmd := newScheduleAction(s, scheduleadmin.Resume, "Resume a paused job")
	return withHelp(cmd, `Resume a paused job. Its Missed and TooLate decide which of the slots that have
passed still run. A tenant that was paused with --tenant is resumed with --tenant.

Exit codes: 0 done, 1 failed, 2 not found or not paused.`, `schedule resume invoices --reason "the rates are corrected"`)
}

func scheduleRemoveCommand(s *settings) *cobra.Command {
	a, cmd := newScheduleAction(s, scheduleadmin.Remove, "Delete the schedule of a job that the application no longer has")
	a.addBulkFlags(cmd)
	return withHelp(cmd, `Delete a job's schedules, with their runs, timers and pauses. The record of
operators' actions stays. This needs confirmation, and is refused while a running
process defines the job. A killed process counts for 30s, and a tenant that
Job.Tenants no longer returns counts for five minutes.

Exit codes: 0 done, 1 failed, 2 refused or not found.`, `schedule remove nightly-report --reason "replaced by daily-report"`)
}

func (a *scheduleAction) run(cmd *cobra.Command, args []string) error {
	if a.reason == "" && !a.dryRun {
		return errors.New(reasonMissing)
	}
	a.request.Job = args[0]
	if cmd.Flags().Changed("slot") {
		slot, err := time.Parse(time.RFC3339, a.slot)
		if err != nil || slot.IsZero() {
			return fmt.Errorf("--slot %.100q is not a time: give one that `daybook schedule show` lists, such as 2026-01-31T02:30:00Z", a.slot)
		}
		a.request.Slot = slot
	}
	return a.withSchedules(cmd.Context(), func(admin scheduleadmin.Admin) error { return a.apply(cmd.Context(), admin) })
}

// schedulePreview is the result of a dry run.
type schedulePreview struct {
	Effect string              `json:"effect"`
	Risk   string              `json:"risk,omitempty"`
	Runs   []scheduleadmin.Run `json:"runs,omitempty"`
}

func (p schedulePreview) String() string {
	if p.Risk == "" {
		return p.Effect
	}
	return p.Effect + " " + p.Risk
}

func (a *scheduleAction) apply(ctx context.Context, admin scheduleadmin.Admin) error {
	plan, err := admin.Plan(ctx, a.request)
	preview := schedulePreview{plan.Effect, plan.Risk, plan.Runs}
	if err != nil || a.dryRun {
		return printResult(a.settings, preview, err, func(out io.Writer, p schedulePreview, _ time.Time) error {
			return printf(out, "%s\nnothing was changed\n", p)
		})
	}
	if (plan.Risk != "" || len(plan.Runs) > 1) && !a.yes {
		if err := a.askYesNo(ctx, preview.String()+" Continue", fmt.Sprintf("nothing was changed: the effect %q needs confirmation", preview), "continue"); err != nil {
			return err
		}
	}
	action, err := admin.Apply(ctx, plan, a.options().Actor, a.reason)
	if err != nil {
		return err
	}
	if a.waits() {
		return a.await(ctx, admin, action)
	}
	return printResult(a.settings, action, nil, func(out io.Writer, action scheduleadmin.Action, _ time.Time) error {
		if len(action.Runs) == 0 {
			return printLine(out, action.Result)
		}
		return printf(out, "%s\nsee the result with %s\n", action.Result, a.hint(a.showCommand()))
	})
}

func (a *scheduleAction) showCommand() string {
	if a.request.Tenant == "" {
		return "`" + safetext.Command("daybook schedule show %s", a.request.Job) + "`"
	}
	return "`" + safetext.Command("daybook schedule show %s --tenant %s", a.request.Job, a.request.Tenant) + "`"
}

// await prints the runs of an action when they have ended, and returns an error unless all have succeeded.
func (a *scheduleAction) await(ctx context.Context, admin scheduleadmin.Admin, action scheduleadmin.Action) (err error) {
	if !a.json {
		printLine(a.out, action.Result)
	}
	if action.Runs, err = admin.Wait(ctx, action); ctx.Err() != nil {
		return &exitError{exitInterrupted, errors.New("no longer waiting; the run continues: see " + a.showCommand())}
	} else if err != nil {
		return fmt.Errorf("no longer waiting; the run continues: see %s: %w", a.showCommand(), err)
	}
	err = printResult(a.settings, action, nil, func(out io.Writer, action scheduleadmin.Action, _ time.Time) error {
		return printRuns(out, action.Runs)
	})
	var unsuccessful int
	for _, r := range action.Runs {
		if r.State != "done" {
			unsuccessful++
		}
	}
	if unsuccessful > 0 {
		return &exitError{exitPlanFailed, fmt.Errorf("%d of %s did not succeed", unsuccessful, pluralize(len(action.Runs), "run"))}
	}
	return err
}
