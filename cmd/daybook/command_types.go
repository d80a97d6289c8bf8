package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/daybook-go/daybook/internal/command/dispatch/commandadmin"
	"github.com/daybook-go/daybook/internal/ops/browse"
)

type commandTypes struct {
	Types []commandadmin.Type `json:"types"`
}

func commandTypesCommand(s *settings) *cobra.Command {
	var tenant string
	cmd := &cobra.Command{Use: "types", Short: "Show how many commands of each type wait, and why", Args: cobra.NoArgs, RunE: func(cmd *cobra.Command, _ []string) error {
		s.require(browse.TenantNames, tenant)
		return s.withCommands(cmd.Context(), func(a commandadmin.Admin) error {
			types, err := a.Types(cmd.Context(), tenant)
			return printResult(s, commandTypes{types}, err, printCommandTypes)
		})
	}}
	cmd.Flags().StringVar(&tenant, "tenant", "", "only commands of the tenant with this `NAME`")
	s.addOutputFlag(cmd)
	return withHelp(cmd, `Show each command type that is paused, or has failed or unfinished commands: how
many wait, the age of the oldest, and what they wait for. The counts are exact,
so this reads every unfinished command.

Exit codes: 0 done, 1 failed, 2 the tenant does not exist.`, "command types", "command types --tenant acme -o json")
}

func printCommandTypes(out io.Writer, all commandTypes, now time.Time) error {
	columns := []string{"TYPE", "WAITING", "OLDEST", "RUNNING", "FAILED", "PAUSED", "LIMIT", "WHY THEY WAIT"}
	return printTable(out, all.Types, "no failed or unfinished commands, and no paused types", columns, func(w io.Writer, t commandadmin.Type) {
		printf(w, "%s\t%d\t%s\t%d\t%d\t%s\t%s\t%s\n", sanitize(t.Type, 60), t.Waiting, formatAge(t.OldestAt, now), t.Running, t.Failed,
			formatAge(t.PausedAt, now), orDash(t.Limit()), orDash(strings.Join(mapSlice(t.Waits, formatWait), "; ")))
	})
}

func formatWait(w commandadmin.Wait) string {
	text := w.For.Text()
	if len(w.Tenants) > 0 {
		text += " for " + sanitize(formatList(w.Tenants), maxTextLength)
	}
	if w.MoreTenants > 0 {
		text += fmt.Sprintf(" and %d more", w.MoreTenants)
	}
	return fmt.Sprintf("%s (%d)", text, w.Commands)
}

func commandPauseCommand(s *settings) *cobra.Command {
	return withHelp(s.commandSwitchCommand("pause", "Stop starting the queued commands of a type", s.require, commandadmin.Admin.Pause),
		`Pause a command type, for all tenants. Within about a second, its queued commands
stop starting. They keep their order and use no attempt. Running attempts
continue, deadlines and cancellations still apply, and a synchronous Send is not
affected. The pause of a saga's call applies to every version of the saga.

Exit codes: 0 done, 1 failed, 2 the type does not exist.`, `command pause mail.send --reason "the provider has an incident"`)
}

func commandResumeCommand(s *settings) *cobra.Command {
	suggest := func(kind browse.NameKind, names ...string) { s.suggest(kind, names[0]) } // a paused type may be unknown by now
	return withHelp(s.commandSwitchCommand("resume", "Resume a paused command type", suggest, commandadmin.Admin.Resume),
		`Resume a paused command type. Its commands start again within about a second.

Exit codes: 0 done, 1 failed, 2 the type is not paused.`, `command resume mail.send --reason "the incident is over"`)
}

func (s *settings) commandSwitchCommand(verb, short string, check func(browse.NameKind, ...string),
	change func(commandadmin.Admin, context.Context, string, string, string) (commandadmin.Action, error),
) *cobra.Command {
	var act actionFlags
	cmd := &cobra.Command{Use: verb + " TYPE --reason WHY", Short: short, Args: namedArgs("TYPE"), RunE: func(cmd *cobra.Command, args []string) error {
		if act.reason == "" {
			return errors.New(reasonMissing)
		}
		check(browse.CommandTypeNames, args[0])
		return s.withCommands(cmd.Context(), func(a commandadmin.Admin) error {
			action, err := change(a, cmd.Context(), args[0], act.options().Actor, act.reason)
			return printResult(s, action, err, printActionResult)
		})
	}}
	act.addAuditFlags(cmd, true)
	s.addOutputFlag(cmd)
	return cmd
}
