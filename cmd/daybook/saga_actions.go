package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/spf13/cobra"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/ops/browse"
	"github.com/daybook-go/daybook/saga/admin"
)

// sagaActionFlags holds the flags of the commands that change saga instances.
type sagaActionFlags struct {
	actionFlags
	sagaFilter
	waitFlags
	step, tenant string
	rate         float64
}

// addFlags adds the flags to cmd. It adds --step only if stepUsage is not empty.
func (a *sagaActionFlags) addFlags(cmd *cobra.Command, stepUsage string) {
	a.addAuditFlags(cmd, true)
	a.addBulkFlags(cmd)
	f := cmd.Flags()
	f.BoolVar(&a.stuck, "all-stuck", false, "select all instances that a worker recorded as stuck; daybook saga list --stuck may show more")
	f.StringVar(&a.stuckReason, "reason-is", "", "select by reason: dead_letter, reply_overdue, compensation_failed, handler_missing, paused")
	f.StringVar(&a.state, "state", "", "select by state: running or compensating")
	f.DurationVar(&a.older, "older", 0, "only instances that have been unchanged or stuck for this long")
	f.StringVar(&a.tenant, "tenant", "", "only instances of the tenant with this `NAME`")
	f.Float64Var(&a.rate, "rate", 0, "instances to process per second (default unlimited)")
	a.addWaitFlags(cmd, "the plan", false)
	if stepUsage != "" {
		f.StringVar(&a.step, "step", "", stepUsage)
	}
}

// selection returns the instances whose keys are in args, or else the instances that the flags select.
func (a *sagaActionFlags) selection(args []string) (admin.Selection, error) {
	switch {
	case a.sagaFilter == (sagaFilter{}) && len(args) == 1:
		return admin.Selection{}, &exitError{exitRefused, errors.New("nothing is selected: give instance keys, or use --all-stuck, --reason-is or --state")}
	case len(args) == 1:
		filter := a.filter(args[0])
		filter.Tenant = a.tenant
		return admin.Matching(filter), nil
	case a.sagaFilter != (sagaFilter{}):
		return admin.Selection{}, errors.New("give instance keys or select with flags, not both")
	}
	var keys []string
	for _, key := range args[1:] {
		if !strings.Contains(key, "/") {
			key = tenancy.Prefix(a.tenant, key)
		}
		if prefix := tenancy.Prefix(a.tenant, ""); !strings.HasPrefix(key, prefix) {
			return admin.Selection{}, fmt.Errorf("%q is not a key of tenant %q: give the stored key, which starts with %q", key, a.tenant, prefix)
		}
		keys = append(keys, key)
	}
	return admin.Of(args[0], keys...), nil
}

// sagaActionCommand returns a command that applies an operator action to the selected instances. addFlags adds the
// action's own flags and may be nil. submit stores the plan.
func (s *settings) sagaActionCommand(use, short, stepUsage string, stepRequired bool, addFlags func(*cobra.Command),
	submit func(o admin.Operator, ctx context.Context, sel admin.Selection, step string) (admin.Plan, error),
) *cobra.Command {
	a := &sagaActionFlags{}
	cmd := &cobra.Command{
		Use:   use,
		Short: short,
		Args:  namedArgs("SAGA [KEY…]"),
		RunE: func(cmd *cobra.Command, args []string) error {
			sel, err := a.selection(args)
			switch {
			case err != nil:
				return err
			case a.reason == "" && !a.dryRun:
				return errors.New(reasonMissing)
			case stepRequired && a.step == "":
				return errors.New("--step is missing: name the step")
			}
			ctx := cmd.Context()
			if len(args) == 2 {
				if err := s.findShard(ctx, s.ownedInstance(args[0], args[1])); err != nil {
					return err
				}
			}
			s.require(browse.SagaNames, args[0])
			s.require(browse.TenantNames, a.tenant)
			return s.withDatabase(ctx, func(db *pgxpool.Pool) error {
				o := a.operator(s, db)
				preview, err := o.Preview(ctx, sel)
				if len(args) > 1 && exitCode(err) == exitRefused {
					return cmp.Or(s.requireOwner(ctx, db, s.ownedInstance(args[0], args[1])), err)
				}
				var refusals []error
				if err == nil && (!a.waits() || a.dryRun) { // with --wait, the manager gives its own reason
					refusals, err = s.predictRefusals(ctx, db, preview, cmd.Name(), a.step)
				}
				if err != nil {
					return err
				} else if len(refusals) == preview.Instances {
					return &exitError{exitRefused, errors.Join(refusals...)}
				}
				expect, done, err := s.previewSagas(ctx, preview, cmd.Name(), a.actionFlags)
				if err != nil || done {
					return err
				}
				o.Rate, o.Expect = a.rate, expect
				plan, err := submit(o, ctx, sel, a.step)
				if err != nil {
					return err
				}
				printf(s.out, "plan %s: %s %s of %s\n", plan.ID, plan.Action, pluralize(plan.Items, "instance"), sanitize(plan.Saga, 100))
				if out := preview.LeftOut(); out != "" {
					printf(s.out, "left out: %s\n", out)
					if len(args) > 1 {
						refusals = append(refusals, fmt.Errorf("plan %s leaves out some of the named instances: %s", plan.ID, out))
					}
				}
				var key string
				if len(args) == 2 {
					key = s.storedKey(args[1])
				}
				switch {
				case a.waits():
					plans := s.sagaPlans(db)
					plans.outcome = s.sagaOutcome(key)
					err = plans.wait(ctx, s, plan.ID, plan)
				case a.noWait || cmd.Flags().Changed("wait"):
					err = s.awaitVerdict(ctx, db, plan, key, 0)
				default:
					err = s.awaitVerdict(ctx, db, plan, key, verdictTimeout)
				}
				if err == nil && len(refusals) > 0 {
					return &exitError{exitPlanFailed, errors.Join(refusals...)}
				}
				return err
			})
		},
	}
	a.addFlags(cmd, stepUsage)
	if addFlags != nil {
		addFlags(cmd)
	}
	return cmd
}

// previewSagas asks for confirmation if necessary. expect is the confirmed count, or 0. For a dry run it prints the
// selection and sets done.
func (s *settings) previewSagas(ctx context.Context, p admin.Preview, verb string, act actionFlags) (expect int, done bool, err error) {
	text := fmt.Sprintf("%s of %s", pluralize(p.Instances, "instance"), sanitize(p.Saga, 100))
	if out := p.LeftOut(); out != "" {
		text += "; left out: " + out
	}
	if act.dryRun {
		printLine(s.out, text)
		for _, i := range p.Examples {
			printf(s.out, "  %s run %d, %s %s %s\n", sanitize(i.Key, 100), i.Run, i.State, i.Reason, sanitize(i.Step, 60))
		}
		printLine(s.out, "nothing was changed")
		return 0, true, nil
	}
	expect, err = s.confirm(ctx, act, verb, p.Instances, "instance", text)
	return expect, false, err
}

const sagaChildHelp = `

With children, --step label:acme names a step of one child, and --step label
that step in all children. --step seller:acme names all steps of one child, and
--step seller those of all children.`

func sagaRetryCommand(s *settings) *cobra.Command {
	return withHelp(s.sagaActionCommand("retry SAGA [KEY…] --reason WHY", "Retry a step now",
		"step name (default: the stuck or pending step)", false, nil,
		admin.Operator.Retry),
		`Retry a step without waiting for its backoff. A pending command is resent with
the same ID. A failed or stuck step starts a new attempt. Abandoned timers and
failed buffered inputs are retried too. For a step with items, --step STEP:ITEM
retries one item, and --step STEP all that have not finished.`+sagaChildHelp+sagaActionHelp,
		`saga retry checkout 812 --step take-payment --reason "the bank is back"`,
		`saga retry checkout --all-stuck --rate 5 --reason "fixed in 1.4.2" --wait`)
}

func sagaAnswerCommand(s *settings) *cobra.Command {
	var a admin.HandAnswer
	var payload string
	return withHelp(s.sagaActionCommand("answer SAGA [KEY…] --step STEP --reason WHY", "Record the result of a step manually", "step name (required)", true,
		func(cmd *cobra.Command) {
			cmd.Flags().BoolVar(&a.Refused, "refused", false, "record that the step had no effect; it is not retried")
			cmd.Flags().StringVar(&a.Type, "event", "", "apply an event of this `TYPE` to the state")
			cmd.Flags().StringVar(&payload, "payload", "", "payload of --event, as `JSON`")
		},
		func(o admin.Operator, ctx context.Context, sel admin.Selection, step string) (admin.Plan, error) {
			if payload != "" {
				a.Payload = json.RawMessage(payload)
			}
			return o.Answer(ctx, sel, step, a)
		}),
		`Record that a step succeeded, or with --refused that it definitely did not. Use
it when you know the result but the reply never arrived. --event and --payload
also apply an event to the instance's state. For a step that calls a function
and uses its result, pass --event result with that result as --payload. For a
step with items, --step STEP:ITEM names one item, and --step STEP all stuck
ones.`+sagaChildHelp+sagaActionHelp,
		`saga answer checkout 812 --step pay --reason "confirmed by the bank"`,
		`saga answer checkout 812 --step pay --event paid --payload '{"id":7}' --reason T-42`)
}

func sagaCancelCommand(s *settings) *cobra.Command {
	return withHelp(s.sagaActionCommand("cancel SAGA [KEY…] --reason WHY", "Cancel instances and compensate their steps", "", false, nil,
		func(o admin.Operator, ctx context.Context, sel admin.Selection, _ string) (admin.Plan, error) {
			return o.Cancel(ctx, sel)
		}),
		`Cancel instances and compensate their completed steps in reverse order. An
instance that has passed its pivot step refuses. A buffered input that fails is
skipped. A flow without a ReactCancel refuses unless it is stuck; it then ends,
and nothing is undone.`+sagaActionHelp,
		`saga cancel checkout 812 --reason "requested by the customer"`)
}

func sagaMarkCommand(s *settings) *cobra.Command {
	return withHelp(s.sagaActionCommand("mark SAGA [KEY…] --step STEP --reason WHY", "Mark a step as compensated", "step name (required)", true, nil,
		admin.Operator.MarkUndone),
		`Record that you have undone a step manually. Compensation continues with the
next step. For a step with items, --step STEP:ITEM names one item, and
--step STEP all stuck ones.`+sagaChildHelp+sagaActionHelp,
		`saga mark checkout 812 --step take-payment --reason "refunded at the counter"`)
}

func sagaSkipCommand(s *settings) *cobra.Command {
	return withHelp(s.sagaActionCommand("skip SAGA [KEY…] --reason WHY", "Skip a buffered input that keeps failing", "", false, nil,
		func(o admin.Operator, ctx context.Context, sel admin.Selection, _ string) (admin.Plan, error) {
			return o.Skip(ctx, sel)
		}),
		`Skip a buffered input that keeps failing, and continue with the next one. Inputs
are buffered while an instance is paused or its version is not deployed. A timer
cannot be skipped, because the instance might never wake up again.`+sagaActionHelp,
		`saga skip checkout 812 --reason "malformed receipt"`)
}

func sagaPauseCommand(s *settings) *cobra.Command {
	return withHelp(s.sagaActionCommand("pause SAGA [KEY…] --reason WHY", "Pause instances", "", false, nil,
		func(o admin.Operator, ctx context.Context, sel admin.Selection, _ string) (admin.Plan, error) {
			return o.Pause(ctx, sel)
		}),
		`Pause instances. Their events and replies are buffered, and their timers have no
effect until you resume them.`+sagaActionHelp,
		`saga pause checkout 812 --reason stocktaking`,
		`saga pause checkout --state running --reason stocktaking --yes`)
}

func sagaResumeCommand(s *settings) *cobra.Command {
	var shift bool
	return withHelp(s.sagaActionCommand("resume SAGA [KEY…] --reason WHY", "Resume paused instances", "", false,
		func(cmd *cobra.Command) {
			cmd.Flags().BoolVar(&shift, "shift", false, "postpone timers by the length of the pause")
		},
		func(o admin.Operator, ctx context.Context, sel admin.Selection, _ string) (admin.Plan, error) {
			return o.Resume(ctx, sel, shift)
		}),
		`Resume paused instances. Each first processes its buffered inputs in order.
Timers that came due during the pause fire at once, unless you pass --shift.`+sagaActionHelp,
		`saga resume checkout 812 --reason "stock counted"`,
		`saga resume checkout --reason-is paused --shift --reason "stock counted" --yes`)
}
