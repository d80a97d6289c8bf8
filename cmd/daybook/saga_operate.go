package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/spf13/cobra"

	"github.com/daybook-go/daybook/saga/admin"
)

// sagaAction are the flags of what is decided for instances.
type sagaAction struct {
	action
	sagaFilter
	step string
	rate float64
	wait bool
}

func (a *sagaAction) addFlags(cmd *cobra.Command, step string) {
	a.flags(cmd, true)
	a.wideFlags(cmd)
	f := cmd.Flags()
	f.BoolVar(&a.stuck, "all-stuck", false, "select all instances that a worker recorded as stuck; daybook saga list --stuck may show more")
	f.StringVar(&a.because, "reason-is", "", "select by reason: dead_letter, reply_overdue, compensation_failed, handler_missing, paused")
	f.StringVar(&a.state, "state", "", "select by state: running or compensating")
	f.DurationVar(&a.older, "older", 0, "only instances that have been unchanged or stuck for this long")
	f.Float64Var(&a.rate, "rate", 0, "instances to process per second (default unlimited)")
	f.BoolVar(&a.wait, "wait", false, "wait for the plan to finish; Ctrl-C leaves it running")
	if step != "" {
		f.StringVar(&a.step, "step", "", step)
	}
}

// selection is what is named, or what the flags say.
func (a *sagaAction) selection(cmd *cobra.Command, args []string) (admin.Selection, error) {
	f, err := a.filter(cmd, args[0])
	switch {
	case err != nil:
		return admin.Selection{}, err
	case a.sagaFilter == (sagaFilter{}) && len(args) == 1:
		return admin.Selection{}, &exitError{exitRefused, errors.New("nothing is selected: name keys, or give --all-stuck, --reason-is or --state")}
	case len(args) == 1:
		return admin.Matching(f), nil
	case a.sagaFilter != (sagaFilter{}):
		return admin.Selection{}, errors.New("name keys, or select with flags, not both")
	}
	return admin.Of(args[0], args[1:]...), nil
}

// decision makes a command of what an operator can do.
func (s *settings) decision(use, short, step string, stepNeeded bool, more func(*cobra.Command), decide func(o admin.Operator, ctx context.Context, sel admin.Selection, step string) (admin.Plan, error)) *cobra.Command {
	a := &sagaAction{}
	cmd := &cobra.Command{
		Use:   use,
		Short: short,
		Args:  sagaArgs("SAGA [KEY…]"),
		RunE: func(cmd *cobra.Command, args []string) error {
			sel, err := a.selection(cmd, args)
			switch {
			case err != nil:
				return err
			case a.reason == "" && !a.dryRun:
				return errors.New("--reason is missing: give a reason for the audit record")
			case stepNeeded && a.step == "":
				return errors.New("--step is missing: name the step")
			}
			return s.withDatabase(cmd.Context(), true, func(db *pgxpool.Pool) error {
				o := a.operator(s, db)
				preview, expect, done, err := s.previewSagas(cmd.Context(), o, cmd.Name(), sel, a.action)
				if err != nil || done {
					return err
				}
				o.Rate, o.Expect = a.rate, expect
				plan, err := decide(o, cmd.Context(), sel, a.step)
				if err != nil {
					return err
				}
				printf(s.out, "plan %s: %s %s of %s\n", plan.ID, plan.Action, counted(plan.Items, "instance"), clean(plan.Saga, 100))
				if out := preview.LeftOut(); out != "" {
					printf(s.out, "left out: %s\n", out)
				}
				if plan.Waits != "" && !a.wait {
					printf(s.out, "waiting: %s\n", clean(plan.Waits, 200))
				}
				if !a.wait {
					return nil
				}
				return s.sagaPlans(db).wait(cmd.Context(), s, plan.ID, plan)
			})
		},
	}
	a.addFlags(cmd, step)
	if more != nil {
		more(cmd)
	}
	return cmd
}

// previewSagas says what is selected, and asks. done says that no more was wanted.
func (s *settings) previewSagas(ctx context.Context, o admin.Operator, verb string, sel admin.Selection, act action) (p admin.Preview, expect int, done bool, err error) {
	if p, err = o.Preview(ctx, sel); err != nil {
		return p, 0, false, err
	}
	text := fmt.Sprintf("%s of %s", counted(p.Instances, "instance"), clean(p.Saga, 100))
	if out := p.LeftOut(); out != "" {
		text += "; left out: " + out
	}
	if act.dryRun {
		printLine(s.out, text)
		for _, i := range p.Examples {
			printf(s.out, "  %s run %d, %s %s %s\n", clean(i.Key, 100), i.Run, i.State, i.Reason, clean(i.Step, 60))
		}
		printLine(s.out, "nothing was changed")
		return p, 0, true, nil
	}
	expect, err = s.confirm(ctx, act, verb, p.Instances, "instance", text)
	return p, expect, false, err
}

func retryCommand(s *settings) *cobra.Command {
	return withHelp(s.decision("retry SAGA [KEY…] --reason WHY", "Retry a step now",
		"step name (default: the stuck or pending step)", false, nil,
		admin.Operator.Retry),
		`Retry a step without waiting for its backoff. A pending command is resent with
the same ID. A failed or stuck step starts a new attempt. Abandoned timers and
failed buffered inputs are retried too.`+sagaDecides,
		`saga retry checkout 812 --step take-payment --reason "the bank is back"`,
		`saga retry checkout --all-stuck --rate 5 --reason "fixed in 1.4.2" --wait`)
}

func answerCommand(s *settings) *cobra.Command {
	var a admin.HandAnswer
	var payload string
	return withHelp(s.decision("answer SAGA [KEY…] --step STEP --reason WHY", "Record the result of a step manually", "step name (required)", true,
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
also apply an event to the instance's state.`+sagaDecides,
		`saga answer checkout 812 --step pay --reason "confirmed by the bank"`,
		`saga answer checkout 812 --step pay --event paid --payload '{"id":7}' --reason T-42`)
}

func sagaCancelCommand(s *settings) *cobra.Command {
	return withHelp(s.decision("cancel SAGA [KEY…] --reason WHY", "Cancel instances and compensate their steps", "", false, nil,
		func(o admin.Operator, ctx context.Context, sel admin.Selection, _ string) (admin.Plan, error) {
			return o.Cancel(ctx, sel)
		}),
		`Cancel instances and compensate their completed steps in reverse order. An
instance that has passed its pivot step refuses. A buffered input that fails is
skipped.`+sagaDecides,
		`saga cancel checkout 812 --reason "requested by the customer"`)
}

func markCommand(s *settings) *cobra.Command {
	return withHelp(s.decision("mark SAGA [KEY…] --step STEP --reason WHY", "Mark a step as compensated", "step name (required)", true, nil,
		admin.Operator.MarkUndone),
		`Record that you have undone a step manually. Compensation continues with the
next step.`+sagaDecides,
		`saga mark checkout 812 --step take-payment --reason "refunded at the counter"`)
}

func skipCommand(s *settings) *cobra.Command {
	return withHelp(s.decision("skip SAGA [KEY…] --reason WHY", "Skip a buffered input that keeps failing", "", false, nil,
		func(o admin.Operator, ctx context.Context, sel admin.Selection, _ string) (admin.Plan, error) {
			return o.Skip(ctx, sel)
		}),
		`Skip a buffered input that keeps failing, and continue with the next one. Inputs
are buffered while an instance is paused or its version is not deployed. A timer
cannot be skipped, because the instance might never wake up again.`+sagaDecides,
		`saga skip checkout 812 --reason "malformed receipt"`)
}

func pauseCommand(s *settings) *cobra.Command {
	return withHelp(s.decision("pause SAGA [KEY…] --reason WHY", "Pause instances", "", false, nil,
		func(o admin.Operator, ctx context.Context, sel admin.Selection, _ string) (admin.Plan, error) {
			return o.Pause(ctx, sel)
		}),
		`Pause instances. Their events and replies are buffered, and their timers have no
effect until you resume them.`+sagaDecides,
		`saga pause checkout 812 --reason stocktaking`,
		`saga pause checkout --state running --reason stocktaking --yes`)
}

func resumeCommand(s *settings) *cobra.Command {
	var shift bool
	return withHelp(s.decision("resume SAGA [KEY…] --reason WHY", "Resume paused instances", "", false,
		func(cmd *cobra.Command) {
			cmd.Flags().BoolVar(&shift, "shift", false, "postpone timers by the length of the pause")
		},
		func(o admin.Operator, ctx context.Context, sel admin.Selection, _ string) (admin.Plan, error) {
			return o.Resume(ctx, sel, shift)
		}),
		`Resume paused instances. Each first processes its buffered inputs in order.
Timers that came due during the pause fire at once, unless you pass --shift.`+sagaDecides,
		`saga resume checkout 812 --reason "stock counted"`,
		`saga resume checkout --reason-is paused --shift --reason "stock counted" --yes`)
}
