package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/spf13/cobra"

	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/ops/browse"
	"github.com/daybook-go/daybook/internal/ops/sagatools"
	"github.com/daybook-go/daybook/saga/admin"
)

func sagaPlansCommand(s *settings) *cobra.Command {
	cmd := &cobra.Command{
		Short: "List plans, or show the progress of one",
		Long: `List the last 100 plans, newest first. With a plan ID, show its progress and the
instances that refused it.

Exit codes: 0 done, 1 failed, 2 not found. With --wait: 3 the plan was cancelled
or an instance refused, 130 the wait was interrupted.`,
		Example: examples(
			`saga plans --saga checkout --running`,
			`saga plans 0190f5fe-7c00-7a00-8000-000000000000 --wait`,
		),
		Args: namedArgs("[PLAN]"),
	}
	return plansCommand(s, cmd, browse.SagaNames, browse.SagaPlanNames, s.withDatabase, s.sagaPlans)
}

func sagaCancelPlanCommand(s *settings) *cobra.Command {
	var act actionFlags
	cmd := &cobra.Command{
		Use:   "cancel-plan PLAN --reason WHY",
		Short: "Cancel a running plan",
		Long: `Cancel a running plan. Changes that it has made stay, and the remaining
instances are left unchanged.

Exit codes: 0 done, 1 failed, 2 the plan does not exist or has finished.`,
		Example: examples(`saga cancel-plan 0190f5fe-7c00-7a00-8000-000000000000 --reason "too early"`),
		Args:    namedArgs("PLAN"),
		RunE: func(cmd *cobra.Command, args []string) error {
			id, err := parseID("plan", args[0])
			if err != nil {
				return err
			}
			if act.reason == "" {
				return errors.New(reasonMissing)
			}
			s.suggest(browse.SagaPlanNames, id.String())
			return s.withDatabase(cmd.Context(), func(db *pgxpool.Pool) error {
				plan, err := act.operator(s, db).CancelPlan(cmd.Context(), id)
				if err != nil {
					return err
				}
				return printLine(s.out, sagaProgress(plan))
			})
		},
	}
	act.addAuditFlags(cmd, true)
	return cmd
}

func (s *settings) sagaPlans(db *pgxpool.Pool) planKind[admin.Plan] {
	schema := admin.InSchema(s.schema)
	return planKind[admin.Plan]{
		group: "saga", cancel: "cancel-plan", ended: func(p admin.Plan) bool { return !p.Running() },
		read: func(ctx context.Context, id uuid.UUID) (admin.Plan, error) {
			return admin.ReadPlan(ctx, db, id, schema)
		},
		list: func(ctx context.Context, sagaName string, running bool) ([]admin.Plan, error) {
			return admin.Plans(ctx, db, sagaName, running, schema)
		},
		progress: sagaProgress, outcome: s.sagaOutcome(""), print: printSagaPlan, printList: printSagaPlans,
	}
}

func sagaProgress(p admin.Plan) string {
	text := fmt.Sprintf("%s: %d of %d done, %d refused", p.State, p.Done, p.Items, p.Refused)
	if p.Left() > 0 {
		text += fmt.Sprintf(", %d left", p.Left())
	}
	if p.Waits != "" {
		text += "; waiting: " + sanitize(p.Waits, 200)
	}
	return text
}

// sagaOutcome binds printSagaOutcome to the key of a plan's only instance, which is empty if it is unknown.
func (s *settings) sagaOutcome(key string) func(io.Writer, admin.Plan) error {
	return func(out io.Writer, p admin.Plan) error { return s.printSagaOutcome(out, p, key) }
}

// printSagaOutcome prints the refusals of a finished plan, and returns an error unless all instances accepted it.
func (s *settings) printSagaOutcome(out io.Writer, p admin.Plan, key string) error {
	printRefusals(out, p)
	switch {
	case p.State == "cancelled":
		return &exitError{exitPlanFailed, fmt.Errorf("plan %s is %s, with %s left unchanged", p.ID, p.State, pluralize(p.Left(), "instance"))}
	case p.Refused == 0 && p.Action == "retry":
		printf(out, "the step was restarted; see its result with %s\n", s.hint(safetext.Command("daybook saga why %s %s", p.Saga, cmp.Or(key, "KEY"))))
	case p.Refused > 0:
		return &exitError{exitPlanFailed, fmt.Errorf("plan %s: %d of %s refused", p.ID, p.Refused, pluralize(p.Items, "instance"))}
	}
	return nil
}

func printRefusals(out io.Writer, p admin.Plan) {
	for _, r := range p.Refusals {
		printf(out, "refused: %s run %d: %s\n", sanitize(r.Key, 100), r.Run, sanitize(r.Result, 300))
	}
}

func printSagaPlan(out io.Writer, p admin.Plan, _ time.Time) error {
	description := p.Action
	if p.Step != "" {
		description += " " + sanitize(sagatools.StepText(p.Step, p.NoEffect), 200)
	}
	printf(out, "plan %s: %s, %s\nby %s at %s: %s\n%s\n", p.ID, description, sanitize(p.Selection, maxTextLength),
		sanitize(p.Actor, 200), p.CreatedAt.Format(time.RFC3339), sanitize(p.Reason, maxTextLength), sagaProgress(p))
	if p.EndedBy != "" {
		printf(out, "cancelled by %s at %s: %s\n", sanitize(p.EndedBy, 200), p.EndedAt.Format(time.RFC3339), sanitize(p.EndedWhy, maxTextLength))
	}
	printRefusals(out, p)
	return nil
}

func printSagaPlans(out io.Writer, plans []admin.Plan, now time.Time) error {
	columns := []string{"PLAN", "SAGA", "ACTION", "STEP", "STATE", "INSTANCES", "DONE", "REFUSED", "LEFT", "CREATED", "BY", "REASON", "SELECTION", "WAIT REASON"}
	return printTable(out, plans, "no plans", columns, func(w io.Writer, p admin.Plan) {
		printf(w, "%s\t%s\t%s\t%s\t%s\t%d\t%d\t%d\t%d\t%s\t%s\t%s\t%s\t%s\n", p.ID, sanitize(p.Saga, 60), p.Action, sanitize(orDash(sagatools.StepText(p.Step, p.NoEffect)), 80), p.State, p.Items,
			p.Done, p.Refused, p.Left(), formatAge(p.CreatedAt, now), sanitize(p.Actor, 60), sanitize(p.Reason, 60), sanitize(p.Selection, 80), sanitize(orDash(p.Waits), 80))
	})
}
