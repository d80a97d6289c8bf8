package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/spf13/cobra"

	"github.com/daybook-go/daybook/internal/ops/browse"
	"github.com/daybook-go/daybook/internal/ops/commandadmin"
	"github.com/daybook-go/daybook/internal/safetext"
)

func (s *settings) withCommands(ctx context.Context, requireExplicit bool, f func(commandadmin.Admin) error) error {
	return s.addRemedy(s.withDatabase(ctx, requireExplicit, func(db *pgxpool.Pool) error { return f(commandadmin.Admin{DB: db, Schema: s.schema}) }))
}

func commandListCommand(s *settings) *cobra.Command {
	var q commandadmin.Query
	var pages paging
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List failed, running and queued asynchronous commands",
		Long: `List asynchronous commands: the failed ones, newest first, then the unfinished
ones, oldest first. A command that waits for a retry counts as running. Errors
may contain sensitive data.

Exit codes: 0 done, 1 failed, 2 the type does not exist.`,
		Example: examples("command list --state failed", "command list --type order.place -o json"),
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := pages.validate(); err != nil {
				return err
			}
			s.require(browse.TenantNames, q.Tenant)
			s.require(browse.CommandTypeNames, q.Type)
			return s.withCommands(cmd.Context(), false, func(a commandadmin.Admin) error {
				all, next, err := readPages(pages, func(after string, limit int) ([]commandadmin.Command, string, error) {
					q.After, q.Limit = after, limit
					page, err := a.List(cmd.Context(), q)
					return page.Commands, page.Next, err
				})
				return printResult(s, commandadmin.Page{Commands: all, Next: next}, err, printCommands)
			})
		},
	}
	cmd.Flags().StringVar(&q.State, "state", "", "filter by state: queued, running or failed")
	cmd.Flags().StringVar(&q.Type, "type", "", "filter by command type")
	cmd.Flags().StringVar(&q.Tenant, "tenant", "", "only commands of the tenant with this `NAME`")
	pages.addFlags(cmd, "maximum number of commands")
	s.addOutputFlag(cmd)
	return cmd
}

func printCommands(out io.Writer, page commandadmin.Page, now time.Time) error {
	if len(page.Commands) == 0 {
		return printLine(out, "no commands")
	}
	w := newTable(out, "COMMAND", "TYPE", "TARGET", "STATE", "ATTEMPTS", "AGE", "RETRY", "SAGA", "ERROR")
	for _, c := range page.Commands {
		printf(w, "%s\t%s\t%s\t%s\t%d\t%s\t%s\t%s\t%s\n", c.ID, sanitize(c.Type, 60), sanitize(orDash(c.Target), 60), c.State, c.Attempts,
			formatAge(c.EnqueuedAt, now), formatAge(c.RetryAt, now), orDash(withDetail(c.Saga, c.SagaKey)), sanitize(orDash(c.Error), 100))
	}
	if page.Next != "" {
		printf(w, "more: %s\n", safetext.Command("--after %s", page.Next))
	}
	return w.Flush()
}

// commandByID returns a subcommand that calls f with the ID in its argument.
func (s *settings) commandByID(verb, short string, f func(context.Context, commandadmin.Admin, uuid.UUID) error) *cobra.Command {
	cmd := &cobra.Command{Use: verb + " COMMAND", Short: short, Args: namedArgs("COMMAND"), RunE: func(cmd *cobra.Command, args []string) error {
		id, err := parseID("command", args[0])
		if err != nil {
			return err
		}
		return s.withCommands(cmd.Context(), verb != "show", func(a commandadmin.Admin) error { return f(cmd.Context(), a, id) })
	}}
	s.addOutputFlag(cmd)
	return cmd
}

type commandDetail struct {
	commandadmin.Command
	Actions []commandadmin.Action `json:"actions"`
}

func commandShowCommand(s *settings) *cobra.Command {
	return withHelp(s.commandByID("show", "Show a command's state, error and operator actions", func(ctx context.Context, a commandadmin.Admin, id uuid.UUID) (err error) {
		var d commandDetail
		if d.Command, err = a.Get(ctx, id); err == nil {
			d.Actions, err = a.History(ctx, id)
		}
		return printResult(s, d, err, printCommand)
	}), `Show a command's state, its last error, and who has retried or cancelled it.
COMMAND is an ID from "daybook command list".

Exit codes: 0 done, 1 failed, 2 not found.`, "command show 0190f5fe-7c00-7a00-8000-000000000000")
}

func printCommand(out io.Writer, d commandDetail, now time.Time) error {
	w, line := newFieldList(out)
	for _, f := range [][2]string{
		{"command", d.ID.String()}, {"type", d.Type}, {"target", d.Target}, {"state", withDetail(d.State, d.Code)}, {"requested", d.Requested},
		{"saga", withDetail(d.Saga, d.SagaKey)}, {"correlation", d.CorrelationID}, {"enqueued", formatTime(d.EnqueuedAt, now)},
		{"failed attempts", fmt.Sprint(d.Attempts)}, {"failing since", formatTime(d.FailingSince, now)}, {"next attempt", formatTime(d.RetryAt, now)},
		{"finished", formatTime(d.FinishedAt, now)}, {"error", d.Error},
	} {
		if f[1] != "" {
			line(f[0], "%s", f[1])
		}
	}
	for i, a := range d.Actions {
		line(labelFirst(i, "actions"), "%s %s by %s: %s; %s", a.At.Format(time.RFC3339), a.Action, a.Actor, orDash(a.Reason), a.State)
	}
	return w.Flush()
}

// commandActionCommand returns the command that retries or cancels an asynchronous command.
func (s *settings) commandActionCommand(verb, short, long string, request func(commandadmin.Admin, context.Context, uuid.UUID, string, string) (commandadmin.Action, error)) *cobra.Command {
	var act actionFlags
	var w waitFlags
	cmd := s.commandByID(verb, short, func(ctx context.Context, a commandadmin.Admin, id uuid.UUID) error {
		action, err := request(a, ctx, id, act.options().Actor, act.reason)
		if err == nil && w.waits() {
			waiting, cancel := context.WithTimeout(ctx, 30*time.Second)
			defer cancel()
			advice := fmt.Sprintf("the request stays stored: see `%s`", safetext.Command("daybook command show %s", id))
			if action, err = a.Wait(waiting, action); ctx.Err() != nil {
				return &exitError{exitInterrupted, errors.New("no longer waiting; " + advice)}
			} else if err != nil && waiting.Err() != nil {
				return errors.New("no dispatcher has applied the request in 30s: check `daybook worker list`; " + advice)
			}
		}
		return printResult(s, action, err, func(out io.Writer, a commandadmin.Action, _ time.Time) error {
			return printLine(out, a.Result)
		})
	})
	act.addAuditFlags(cmd, false)
	w.addWaitFlags(cmd, "the request", true)
	return withHelp(cmd, long+`

By default, the command waits up to 30s for a dispatcher to apply the request.
For the commands of a saga, use "daybook saga" instead.

Exit codes: 0 done, 1 failed, 2 refused or not found, 130 the wait was interrupted.`, "command "+verb+` 0190f5fe-7c00-7a00-8000-000000000000 --reason "ticket 1093"`)
}

func commandCommand(s *settings) *cobra.Command {
	return listingCommand(s, "command", "List, retry and cancel asynchronous commands", commandListCommand, commandShowCommand(s),
		s.commandActionCommand("retry", "Run a failed or waiting command again", `Run a failed command again, or end the backoff of one that waits for a retry.
Fix the cause first. "daybook command show" has the result of the new attempt.`, commandadmin.Admin.Retry),
		s.commandActionCommand("cancel", "Cancel an unfinished command, or dismiss a failed one", `Cancel a command that has not been executed. For a failed command, dismiss the
failure, so that "daybook status" no longer reports it.`, commandadmin.Admin.Cancel))
}
