package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/google/uuid"
	"github.com/spf13/cobra"

	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/command/dispatch/commandadmin"
)

// commandAction is a retry or cancellation of queued commands, with its flags.
type commandAction struct {
	*settings
	actionFlags
	waitFlags
	filter commandFilter
	rate   float64
	verb   string
	one    func(commandadmin.Admin, context.Context, uuid.UUID, string, string) (commandadmin.Action, error)
}

const commandActionHelp = `

Give one ID, or select commands with flags. A selection needs --reason, and more
than one command needs confirmation. It leaves out commands that are sent later.
If it is interrupted, run it again for the rest. For the commands of a saga, use
"daybook saga" instead.

With an ID, this waits up to 30s for a dispatcher by default. With a selection,
it waits only if you give --wait.

Exit codes: 0 done, 1 failed, 2 refused or not found, 130 interrupted.`

func commandRetryCommand(s *settings) *cobra.Command {
	a := &commandAction{settings: s, verb: "retry", one: commandadmin.Admin.Retry}
	return withHelp(a.command("Run failed or waiting commands again"),
		`Run a failed command again, or end the backoff of one that waits for a retry.
Fix the cause first. "daybook command show" has the result of the new attempt.`+commandActionHelp,
		`command retry 0190f5fe-7c00-7a00-8000-000000000000 --reason "ticket 1093"`,
		`command retry --state failed --type mail.send --reason "the server is back"`)
}

func commandCancelCommand(s *settings) *cobra.Command {
	a := &commandAction{settings: s, verb: "cancel", one: commandadmin.Admin.Cancel}
	return withHelp(a.command("Cancel unfinished commands, or dismiss failed ones"),
		`Cancel a command that has not been executed. For a failed command, dismiss the
failure, so that "daybook status" no longer reports it.`+commandActionHelp,
		`command cancel 0190f5fe-7c00-7a00-8000-000000000000 --reason "ticket 1093"`,
		`command cancel --type newsletter.send --until 2h --dry-run`)
}

func (a *commandAction) command(short string) *cobra.Command {
	cmd := &cobra.Command{Use: a.verb + " [COMMAND]", Short: short, Args: namedArgs("[COMMAND]"), RunE: func(cmd *cobra.Command, args []string) error {
		switch filtered := a.filter != (commandFilter{}); {
		case len(args) == 1 && (a.filter != commandFilter{Query: commandadmin.Query{Tenant: a.tenant}} || a.rate != 0):
			return errors.New("give a command ID or select with flags, not both")
		case len(args) == 1:
			return a.applyToOne(cmd.Context(), args[0])
		case !filtered:
			return errors.New("COMMAND is missing: give an ID, or select commands with flags such as --type or --state")
		}
		return a.applyToAll(cmd.Context(), a.waits() && cmd.Flags().Changed("wait"))
	}}
	a.filter.addFlags(cmd)
	a.addAuditFlags(cmd, false)
	a.addBulkFlags(cmd)
	cmd.Flags().Float64Var(&a.rate, "rate", 0, "selected commands to process per second (default unlimited)")
	a.addWaitFlags(cmd, "the request", true)
	a.addOutputFlag(cmd)
	return cmd
}

func (a *commandAction) applyToOne(ctx context.Context, arg string) error {
	id, err := parseID("command", arg)
	if err != nil {
		return err
	}
	return a.withCommand(ctx, id, func(admin commandadmin.Admin) error {
		if a.dryRun {
			c, err := admin.Get(ctx, id)
			if err == nil {
				err = c.Check(a.verb)
			}
			return printResult(a.settings, commandDetail{c, []commandadmin.Action{}}, err, func(out io.Writer, d commandDetail, now time.Time) error {
				return errors.Join(printCommand(out, d, now), printLine(out, "nothing was changed"))
			})
		}
		action, err := a.one(admin, ctx, id, a.options().Actor, a.reason)
		if err == nil && a.waits() {
			waiting, cancel := context.WithTimeout(ctx, 30*time.Second)
			defer cancel()
			advice := fmt.Sprintf("the request stays stored: see `%s`", safetext.Command("daybook command show %s", id))
			if action, err = admin.Wait(waiting, action); ctx.Err() != nil {
				return &exitError{exitInterrupted, errors.New("no longer waiting; " + advice)}
			} else if err != nil && waiting.Err() != nil {
				return errors.New("no dispatcher has applied the request in 30s: check `daybook worker list`; " + advice)
			}
		}
		return printResult(a.settings, action, err, printActionResult)
	})
}

func printActionResult(out io.Writer, a commandadmin.Action, _ time.Time) error {
	return printLine(out, a.Result)
}

// commandPreview is the result of a dry run.
type commandPreview struct {
	commandadmin.Selection
	Examples []commandadmin.Command `json:"examples"`
}

// appliedSelection is the result of an action on a selection.
type appliedSelection struct {
	commandadmin.Action
	LeftOut []commandadmin.LeftOut `json:"left_out"`
}

func (a *commandAction) applyToAll(ctx context.Context, wait bool) error {
	q, err := a.filter.query(a.settings)
	if err != nil {
		return err
	} else if a.reason == "" && !a.dryRun {
		return errors.New(reasonMissing)
	}
	return a.withCommands(ctx, func(admin commandadmin.Admin) error {
		sel, err := admin.Select(ctx, a.verb, q, 0)
		if err != nil {
			return err
		} else if a.dryRun {
			examples, err := admin.Examples(ctx, sel)
			return printResult(a.settings, commandPreview{sel, examples}, err, printCommandPreview)
		}
		o := commandadmin.Options{Actor: a.options().Actor, Reason: a.reason, Rate: a.rate, Progress: a.progress(sel.Commands)}
		if o.Expect, err = a.confirm(ctx, a.actionFlags, a.verb, sel.Commands, "command", describeSelection(sel)); err != nil {
			return err
		}
		action, err := admin.Apply(ctx, sel, o)
		if err != nil && ctx.Err() != nil {
			return &exitError{exitInterrupted, fmt.Errorf("interrupted after %d of %s: run it again for the rest", action.Commands, pluralize(sel.Commands, "command"))}
		} else if err == nil && wait {
			if err = admin.WaitForAll(ctx, sel, action); ctx.Err() != nil {
				return &exitError{exitInterrupted, errors.New("no longer waiting; the action stays stored: see `daybook command types`")}
			}
		}
		return printResult(a.settings, appliedSelection{action, sel.LeftOut}, err, func(out io.Writer, _ appliedSelection, _ time.Time) error {
			if len(sel.LeftOut) == 0 {
				return printLine(out, action.Result)
			}
			return printf(out, "%s\nleft out: %s\n", action.Result, sel.LeftOutText())
		})
	})
}

// progress returns a function that reports a long action on standard error.
func (a *commandAction) progress(total int) func(int) {
	reported := time.Now()
	return func(reached int) {
		if time.Since(reported) > 5*time.Second {
			reported = time.Now()
			printf(a.errOut, "%d of %s\n", reached, pluralize(total, "command"))
		}
	}
}

func describeSelection(sel commandadmin.Selection) string {
	text := fmt.Sprintf("%s (%s)", pluralize(sel.Commands, "command"), sanitize(sel.Filter, maxTextLength))
	if sel.Failed > 0 {
		text += fmt.Sprintf(": %d failed and %d unfinished", sel.Failed, sel.Commands-sel.Failed)
	}
	if len(sel.LeftOut) > 0 {
		text += "; left out: " + sel.LeftOutText()
	}
	return text
}

func printCommandPreview(out io.Writer, p commandPreview, now time.Time) error {
	printLine(out, describeSelection(p.Selection))
	if len(p.Examples) > 0 {
		if err := printCommands(out, commandadmin.Page{Commands: p.Examples}, now); err != nil {
			return err
		}
	}
	return printLine(out, "nothing was changed")
}
