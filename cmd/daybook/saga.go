package main

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/spf13/cobra"

	"github.com/daybook-go/daybook/internal/ops/browse"
	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/internal/ops/sagatools"
	"github.com/daybook-go/daybook/saga/admin"
)

func sagaCommand(s *settings) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "saga",
		Short: "Inspect and manage sagas",
		Long: `Inspect and manage sagas. An instance is one run of a saga for a key, such as an
order ID. Start with "why": it explains an instance and prints the commands that
fix it.

A change to instances is stored as a plan: a bulk operation on a fixed
selection, with its actor and reason. The application's workers run it, even
after this command exits.

Exit codes: 0 done, 1 failed, 2 refused or nothing selected, 3 the instance is
stuck or the awaited plan did not succeed, 130 the wait was interrupted.`,
		Example: examples(`saga list checkout --stuck`, `saga why checkout 812`),
		Args:    rejectUnknownCommand,
		RunE:    showHelp,
	}
	cmd.AddCommand(sagaWhyCommand(s), sagaHistoryCommand(s), sagaListCommand(s),
		sagaRetryCommand(s), sagaAnswerCommand(s), sagaCancelCommand(s), sagaMarkCommand(s), sagaSkipCommand(s), sagaPauseCommand(s), sagaResumeCommand(s),
		sagaPlansCommand(s), sagaCancelPlanCommand(s), sagaWithdrawCommand(s), sagaRetireCommand(s))
	groupCommands(cmd, "Inspect", "why", "list", "history")
	groupCommands(cmd, "Change instances", "retry", "answer", "cancel", "mark", "skip", "pause", "resume")
	groupCommands(cmd, "Follow plans", "plans", "cancel-plan")
	groupCommands(cmd, "Manage definitions", "withdraw", "retire")
	return cmd
}

func sagaWhyCommand(s *settings) *cobra.Command {
	var run int
	var overdue time.Duration
	cmd := &cobra.Command{
		Use:   "why SAGA KEY",
		Short: "Explain why an instance is waiting or stuck",
		Long: `Explain why an instance is waiting, and how to fix it if it is stuck. The
output includes its steps, commands and timers; JSON adds its history. No worker
needs to be running. Without --tenant, it looks for the key in all tenants.

KEY can also name the stream that has started the instance. If that has started
several, they are listed, and the exit code is 2.

Exit codes: 0 progressing or finished, 1 failed, 2 not found, 3 stuck.`,
		Example: examples(`saga why checkout 812`, `saga why checkout 812 -o json`),
		Args:    namedArgs("SAGA KEY"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if overdue <= 0 {
				return fmt.Errorf("--overdue %v: must be above 0", overdue)
			}
			e, err := s.explainInstance(cmd.Context(), args[0], args[1], instanceQuery{run: run}, admin.OverdueAfter(overdue))
			for _, p := range e.Problems {
				for i, command := range p.Commands {
					p.Commands[i] = overview.OnShard(s.shard, command)
				}
			}
			err = printResult(s, e, err, s.printExplanation)
			if err == nil && e.Stuck {
				return &exitError{exitStuck, fmt.Errorf("%s %q is stuck: %s", sanitize(e.Saga, 100), e.Key, e.Reason)}
			}
			return err
		},
	}
	addOwnerFlag(cmd, "instance")
	cmd.Flags().IntVar(&run, "run", 0, "run number, from 1 (default: the current or latest run)")
	cmd.Flags().DurationVar(&overdue, "overdue", time.Hour, "when a reply counts as overdue, for steps without a deadline")
	s.addOutputFlag(cmd)
	return cmd
}

func sagaHistoryCommand(s *settings) *cobra.Command {
	var q instanceQuery
	cmd := &cobra.Command{
		Use:   "history SAGA KEY",
		Short: "Show the timeline of an instance",
		Long: `Show the last 500 entries in the timeline of an instance: events, commands,
timers, retries and operator actions.` + sagaReadHelp,
		Example: examples(`saga history checkout 812`, `saga history order 812 --child seller:acme`),
		Args:    namedArgs("SAGA KEY"),
		RunE: func(cmd *cobra.Command, args []string) error {
			e, err := s.explainInstance(cmd.Context(), args[0], args[1], q)
			if err != nil {
				return err
			}
			if s.json {
				return printJSON(s.out, e.Timeline)
			}
			if e.Key != args[1] {
				printf(s.errOut, "instance %s\n", sanitize(e.Key, 200))
			}
			err = printTimeline(s.out, e)
			if q.child != "" { // the attempts are those of the whole instance
				return err
			}
			for _, text := range describeAttempts(slices.Concat(e.Done, e.Now, e.Compensated, e.Other, e.Final)) {
				printLine(s.errOut, sanitize(text, maxTextLength)) // a script must not take it for a row
			}
			return err
		},
	}
	addOwnerFlag(cmd, "instance")
	cmd.Flags().IntVar(&q.run, "run", 0, "run number, from 1 (default: the current or latest run)")
	cmd.Flags().StringVar(&q.child, "child", "", "only the entries of the child with this `NAME`, such as seller:acme")
	s.addOutputFlag(cmd)
	return cmd
}

// sagaFilter holds the flags that select saga instances.
type sagaFilter struct {
	stuck              bool
	stuckReason, state string
	older              time.Duration
}

func (f *sagaFilter) filter(name string) admin.Filter {
	return admin.Filter{Saga: name, Stuck: f.stuck, Reason: f.stuckReason, State: f.state, Older: f.older}
}

func sagaListCommand(s *settings) *cobra.Command {
	var f sagaFilter
	var pages paging
	var tenant, outcome, since, until string
	var newest bool
	var overdue time.Duration
	cmd := &cobra.Command{
		Use:   "list SAGA",
		Short: "List the instances of a saga",
		Long: `List the instances of a saga, ordered by key. With --state, they are ordered by
their last change. With --newest, --outcome, --since or --until, the newest come
first: by their end, or by their last change if they are unfinished.

The outcome of an instance that has ended is "completed", or says why it was
compensated: "refusal" (a business decision), "fault" (a step failed or gave no
answer in time), "cancelled" (by an event or an operator) or "unknown".

--stuck and --reason-is apply the rules of "daybook saga why". Instances that a
worker recorded as stuck come first, then paused ones, then those delayed by a
dead letter, timer, reply or consumer.` + sagaReadHelp,
		Example: examples(
			`saga list checkout --stuck`,
			`saga list checkout --outcome fault --since 2h --until 1h`,
			`saga list checkout --reason-is retrying --older 10m`,
			`saga list checkout --state compensating --limit 20`,
		),
		Args: namedArgs("[SAGA]"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return s.withDatabase(cmd.Context(), func(db *pgxpool.Pool) error {
					names, err := sagatools.Names(cmd.Context(), db, admin.InSchema(s.schema))
					if err != nil {
						return err
					}
					return fmt.Errorf("SAGA is missing: use daybook saga list SAGA; %s", describeKnownSagas(names))
				})
			}
			if err := pages.validate(); err != nil {
				return err
			}
			if overdue <= 0 {
				return fmt.Errorf("--overdue %v: must be above 0", overdue)
			}
			filter := f.filter(args[0])
			filter.After, filter.Tenant = pages.after, tenant
			filter.Outcome = outcome
			filter.Newest = newest
			var sinceErr, untilErr error
			filter.Since, sinceErr = browse.ParseTime("--since", since, time.Now())
			filter.Until, untilErr = browse.ParseTime("--until", until, time.Now())
			if err := cmp.Or(sinceErr, untilErr); err != nil {
				return err
			}
			s.require(browse.SagaNames, args[0])
			s.require(browse.TenantNames, tenant)
			return s.withDatabase(cmd.Context(), func(db *pgxpool.Pool) (err error) {
				var page admin.Page
				page.Sagas, page.Next, err = readPages(pages, func(after string, limit int) ([]admin.Summary, string, error) {
					f := filter
					f.After, f.Limit = after, limit
					page, err := admin.List(cmd.Context(), db, f, admin.InSchema(s.schema), admin.OverdueAfter(overdue))
					return page.Sagas, page.Next, err
				})
				return printResult(s, page, err, func(out io.Writer, page admin.Page, now time.Time) error {
					return s.printSagas(out, filter, page, now)
				})
			})
		},
	}
	cmd.Flags().BoolVar(&f.stuck, "stuck", false, "list only stuck instances")
	cmd.Flags().StringVar(&tenant, "tenant", "", "list only the instances of this tenant")
	cmd.Flags().StringVar(&f.stuckReason, "reason-is", "", "filter by reason: dead_letter, reply_overdue, timer_overdue, compensation_failed, handler_missing, paused, outbox_blocked, retrying")
	cmd.Flags().DurationVar(&overdue, "overdue", time.Hour, "when a reply counts as overdue, for steps without a deadline")
	cmd.Flags().StringVar(&f.state, "state", "", "filter by state: running, compensating, completed or compensated")
	cmd.Flags().DurationVar(&f.older, "older", 0, "only instances that have been unchanged or stuck for this long")
	cmd.Flags().StringVar(&outcome, "outcome", "", "filter by outcome: completed, refusal, fault, cancelled or unknown")
	cmd.Flags().StringVar(&since, "since", "", "ended or last changed at or after `TIME`: 2006-01-02T15:04:05Z, or an age such as 2h")
	cmd.Flags().StringVar(&until, "until", "", "ended or last changed before `TIME`")
	cmd.Flags().BoolVar(&newest, "newest", false, "list the newest instances first")
	pages.addFlags(cmd, "maximum number of instances")
	s.addOutputFlag(cmd)
	return cmd
}

// describeKnownSagas lists the store's sagas for an error message.
func describeKnownSagas(names []string) string {
	if len(names) == 0 {
		return "this store has no sagas"
	}
	return "known sagas: " + sanitize(strings.Join(names, ", "), maxTextLength)
}

// sagaReadHelp ends the help of the commands that read instances, and sagaActionHelp that of the commands that change
// them.
const (
	sagaReadHelp   = "\n\nExit codes: 0 done, 1 failed, 2 not found."
	sagaActionHelp = `

Name instances by key, or select them with --all-stuck, --reason-is or --state.
More than one needs confirmation. The command stores a plan, which the
application's workers run. An instance that refuses the action stays unchanged.

By default, the command watches the plan for up to 3s and reports the refusals
that it sees. --wait waits for the whole plan, and --no-wait returns at once.

Exit codes: 0 done or stored, 1 failed, 2 refused or nothing selected, 3 the
plan was cancelled or an instance refused, 130 the wait was interrupted.`
)
