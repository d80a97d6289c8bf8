package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/daybook-go/daybook/internal/ops/browse"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/outbox/deadletter"
)

func redriveCommand(s *settings) *cobra.Command {
	var sel deadLetterFilter
	var act actionFlags
	var rate float64
	var canary, maxFailures int
	var w waitFlags
	cmd := &cobra.Command{
		Use:   "redrive [LETTER]",
		Short: "Retry dead letters",
		Long: `Retry one dead letter, or all that the flags select. Fix the cause first. When a
dead letter succeeds, the messages behind it are processed in order.

The selection is fixed when the command runs, and more than one dead letter
needs confirmation. The application's workers must be running.`,
		Example: examples(
			`deadletter redrive 0190f5fe-7c00-7a00-8000-000000000000 --wait`,
			`deadletter redrive --consumer invoices --dry-run`,
			`deadletter redrive --consumer invoices --canary 5 --rate 20 --yes`,
		),
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if _, err := sel.selection(args, time.Now()); err != nil {
				return err
			}
			s.suggested = sel.names()
			switch {
			case maxFailures < 0:
				return fmt.Errorf("--max-failures %d: must be at least 1, or 0 for no limit", maxFailures)
			case maxFailures == 0:
				maxFailures = -1 // the API's value for no limit
			}
			return s.changeDeadLetters(cmd.Context(), "redrive", args, &sel, act, func(letters *deadletter.Letters, selection deadletter.Selection, o deadletter.Options) error {
				o.Rate = rate
				o.Canary = canary
				o.MaxFailures = maxFailures
				plan, err := letters.Redrive(cmd.Context(), selection, o)
				if err != nil {
					return err
				}
				printf(s.out, "plan %s: %s of %s %s\n", plan.ID, pluralize(plan.Items, "dead letter"), sanitize(plan.Consumer, 200), versionLabel(plan.Version))
				if !w.waits() {
					return nil
				}
				return redrivePlans(letters).wait(cmd.Context(), s, plan.ID, plan)
			})
		},
	}
	sel.addFlags(cmd, false)
	act.addAuditFlags(cmd, false)
	act.addBulkFlags(cmd)
	cmd.Flags().Float64Var(&rate, "rate", 0, "partition keys to retry per second (default unlimited)")
	cmd.Flags().IntVar(&canary, "canary", 0, "retry `N` dead letters first, and continue only if all succeed")
	cmd.Flags().IntVar(&maxFailures, "max-failures", 1, "stop after `N` failures; 0 for no limit")
	w.addWaitFlags(cmd, "the plan and its retries", false)
	return cmd
}

// changeDeadLetters counts the selected dead letters, asks for confirmation if necessary, and calls change with the
// confirmed count in its options. For a dry run it prints the selection instead.
func (s *settings) changeDeadLetters(ctx context.Context, verb string, args []string, sel *deadLetterFilter, act actionFlags,
	change func(*deadletter.Letters, deadletter.Selection, deadletter.Options) error,
) error {
	return s.withSelectedLetters(ctx, args, sel, func(letters *deadletter.Letters) error {
		selection, err := sel.selection(args, time.Now())
		if err != nil {
			return err
		}
		p, err := letters.Preview(ctx, selection)
		if err != nil {
			return err
		}
		if verb == "redrive" && slices.ContainsFunc(p.Examples, isReactorCommand) {
			printLine(s.errOut, "note: for a reactor's failed commands, success means that they were sent again; "+
				"one that fails again becomes a new dead letter: see "+s.hint("daybook deadletter list"))
		}
		text := fmt.Sprintf("%s of %s %s, with %s queued behind", pluralize(p.Letters, "dead letter"), sanitize(p.Consumer, 200), versionLabel(p.Version), pluralize(p.Queued, "message"))
		if act.dryRun {
			if p.NotFirst+p.Planned > 0 {
				text += fmt.Sprintf("; %d are behind another dead letter, %d in running plans", p.NotFirst, p.Planned)
			}
			printLine(s.out, text)
			if err := printDeadLetters(s.out, deadletter.Page{Letters: p.Examples}, time.Now()); err != nil {
				return err
			}
			printLine(s.out, "nothing was changed")
			return nil
		}
		o := act.options()
		if o.Expect, err = s.confirm(ctx, act, verb, p.Letters, "dead letter", text+" them"); err != nil {
			return err
		}
		return change(letters, selection, o)
	})
}

// isReactorCommand reports whether l is the reply to a reactor's failed command. The store does not record which sagas are
// reactors, so only the error tells.
func isReactorCommand(l deadletter.Letter) bool {
	saga, replies := registry.SagaOf(l.Consumer)
	return replies && strings.Contains(l.Error, fmt.Sprintf("saga: reactor %q: command ", saga))
}

func redrivePlans(letters *deadletter.Letters) planKind[deadletter.Plan] {
	return planKind[deadletter.Plan]{
		group: "deadletter", cancel: "cancel", read: letters.Plan, list: letters.Plans, ended: deadletter.Plan.Settled,
		progress: redriveProgress, outcome: redriveOutcome, print: printRedrive, printList: printRedrives,
	}
}

func redriveProgress(p deadletter.Plan) string {
	text := fmt.Sprintf("%s: %d of %d succeeded, %d failed", p.State, p.Succeeded, p.Items, p.Failed)
	if p.Skipped > 0 {
		text += fmt.Sprintf(", %d no longer open", p.Skipped)
	}
	if p.Trying > 0 {
		text += fmt.Sprintf(", %d retrying", p.Trying)
	}
	if p.Left() > 0 {
		text += fmt.Sprintf(", %d left", p.Left())
	}
	if p.Running() && p.Canary > 0 && p.Succeeded+p.Skipped < min(p.Canary, p.Items) {
		text += fmt.Sprintf(", %d in the canary batch", min(p.Canary, p.Items)-p.Succeeded-p.Skipped)
	}
	if p.ETA != "" {
		text += ", time left: " + p.ETA
	}
	return text
}

// redriveOutcome prints the failures of a finished redrive, and returns an error unless all dead letters succeeded.
func redriveOutcome(out io.Writer, p deadletter.Plan) error {
	printRedriveFailures(out, p)
	switch {
	case p.State != "done":
		was := "were"
		if p.Left() == 1 {
			was = "was"
		}
		return &exitError{exitPlanFailed, fmt.Errorf("plan %s is %s, %s %s not retried", p.ID, p.State, pluralize(p.Left(), "dead letter"), was)}
	case p.Failed > 0:
		return &exitError{exitPlanFailed, fmt.Errorf("plan %s: %d of %s failed again", p.ID, p.Failed, pluralize(p.Items, "dead letter"))}
	}
	return nil
}

func discardCommand(s *settings) *cobra.Command {
	var sel deadLetterFilter
	var act actionFlags
	cmd := &cobra.Command{
		Use:   "discard [LETTER] --reason WHY",
		Short: "Skip dead letters and unblock their partition keys",
		Long: `Skip one dead letter, or all that the flags select. The consumer continues with
the next message of each partition key. The events stay in the log.`,
		Example: examples(`deadletter discard --consumer invoices --sequence order-807 --reason "test order"`),
		Args:    cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if _, err := sel.selection(args, time.Now()); err != nil {
				return err
			}
			s.suggested = sel.names()
			if act.reason == "" && !act.dryRun {
				return errors.New(reasonMissing)
			}
			return s.changeDeadLetters(cmd.Context(), "discard", args, &sel, act, func(letters *deadletter.Letters, selection deadletter.Selection, o deadletter.Options) error {
				d, err := letters.Discard(cmd.Context(), selection, o)
				if n := len(d.Letters); n > 0 {
					printf(s.out, "discarded %s; %s can restore one until a later message with its partition key is processed\n", pluralize(n, "dead letter"), s.hint("daybook deadletter undo"))
				}
				if err == nil && d.Left > 0 {
					return &exitError{exitPlanFailed, fmt.Errorf("skipped %s that changed in the meantime or wait behind another: see `daybook deadletter list`", pluralize(d.Left, "dead letter"))}
				}
				return err
			})
		},
	}
	sel.addFlags(cmd, false)
	act.addAuditFlags(cmd, true)
	act.addBulkFlags(cmd)
	return cmd
}

func undoDiscardCommand(s *settings) *cobra.Command {
	var act actionFlags
	cmd := &cobra.Command{
		Use:   "undo LETTER",
		Short: "Restore a discarded dead letter",
		Long: `Restore a discarded dead letter, which blocks its partition key again. This is
refused once a later message with that key has been processed.`,
		Example: examples(`deadletter undo 0190f5fe-7c00-7a00-8000-000000000000`),
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			id, err := parseID("dead letter", args[0])
			if err != nil {
				return err
			}
			return s.withSelectedLetters(cmd.Context(), args, nil, func(letters *deadletter.Letters) error {
				if err := letters.Undo(cmd.Context(), id, act.options()); err != nil {
					return err
				}
				return printf(s.out, "dead letter %s is restored: redrive or discard it\n", id)
			})
		},
	}
	act.addAuditFlags(cmd, false)
	addOwnerFlag(cmd, "dead letter")
	return cmd
}

func redrivePlansCommand(s *settings) *cobra.Command {
	cmd := &cobra.Command{
		Short:   "List redrives, or show the progress of one",
		Long:    "List redrives. With a plan ID, show its progress and failures.",
		Example: examples(`deadletter plans --running`, `deadletter plans 0190f5fe-7c00-7a00-8000-000000000000 --wait`),
		Args:    cobra.MaximumNArgs(1),
	}
	return plansCommand(s, cmd, browse.ConsumerNames, browse.RedriveNames, s.withDeadLetters, redrivePlans)
}

func printRedrive(out io.Writer, p deadletter.Plan, _ time.Time) error {
	printf(out, "plan %s of %s %s: %s\nby %s at %s: %s\n%s\n", p.ID, sanitize(p.Consumer, 200), versionLabel(p.Version), sanitize(p.Selection, maxTextLength),
		sanitize(p.Actor, 200), p.CreatedAt.Format(time.RFC3339), sanitize(orDash(p.Reason), maxTextLength), redriveProgress(p))
	printRedriveFailures(out, p)
	return nil
}

func printRedriveFailures(out io.Writer, p deadletter.Plan) {
	for _, f := range p.Failures {
		printf(out, "failed again: dead letter %s, partition key %s: %s\n", f.Letter, sanitize(f.Sequence, 200), sanitize(f.Error, 200))
	}
}

func printRedrives(out io.Writer, plans []deadletter.Plan, now time.Time) error {
	columns := []string{"PLAN", "CONSUMER", "STATE", "DEAD LETTERS", "SUCCEEDED", "FAILED", "RETRYING", "LEFT", "TIME LEFT", "CREATED", "BY", "SELECTION"}
	return printTable(out, plans, "no plans", columns, func(w io.Writer, p deadletter.Plan) {
		printf(w, "%s\t%s %s\t%s\t%d\t%d\t%d\t%d\t%d\t%s\t%s\t%s\t%s\n", p.ID, sanitize(p.Consumer, 60), versionLabel(p.Version), p.State, p.Items, p.Succeeded, p.Failed,
			p.Trying, p.Left(), orDash(p.ETA), formatAge(p.CreatedAt, now), sanitize(p.Actor, 60), sanitize(p.Selection, 80))
	})
}

func cancelRedriveCommand(s *settings) *cobra.Command {
	var act actionFlags
	cmd := &cobra.Command{
		Use:   "cancel PLAN",
		Short: "Cancel a running redrive",
		Long: `Cancel a running redrive. Retries that have started continue. The remaining dead
letters are left unchanged.`,
		Example: examples(`deadletter cancel 0190f5fe-7c00-7a00-8000-000000000000`),
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			id, err := parseID("plan", args[0])
			if err != nil {
				return err
			}
			s.suggest(browse.RedriveNames, id.String())
			return s.withDeadLetters(cmd.Context(), func(letters *deadletter.Letters) error {
				if err := letters.Cancel(cmd.Context(), id, act.options()); err != nil {
					return err
				}
				plan, err := letters.Plan(cmd.Context(), id)
				if err != nil {
					return err
				}
				return printf(s.out, "%s\n", redriveProgress(plan))
			})
		},
	}
	act.addAuditFlags(cmd, false)
	return cmd
}
