package main

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/user"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/daybook-go/daybook/outbox/deadletter"
	"github.com/daybook-go/daybook/saga/admin"
)

const reasonMissing = "--reason is missing: give a reason for the audit record"

// actionFlags holds the flags of commands that change something.
type actionFlags struct {
	actor, reason string
	yes, dryRun   bool
}

func (a *actionFlags) addAuditFlags(cmd *cobra.Command, reasonRequired bool) {
	usage := "reason for the audit record"
	if reasonRequired {
		usage += " (required)"
	}
	cmd.Flags().StringVar(&a.reason, "reason", "", usage)
	cmd.Flags().StringVar(&a.actor, "actor", "", "name for the audit record (default user@host)")
}

func (a *actionFlags) addBulkFlags(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&a.yes, "yes", false, "do not ask for confirmation")
	cmd.Flags().BoolVar(&a.dryRun, "dry-run", false, "show the selection without changing anything")
}

// waitFlags holds --wait and --no-wait, which every command has whose work the application's workers finish.
type waitFlags struct{ wait, noWait bool }

// addWaitFlags adds both flags. awaited names the work, such as "the plan".
func (w *waitFlags) addWaitFlags(cmd *cobra.Command, awaited string, byDefault bool) {
	cmd.Flags().BoolVar(&w.wait, "wait", byDefault, "wait for "+awaited+" to finish")
	cmd.Flags().BoolVar(&w.noWait, "no-wait", false, "return without waiting for "+awaited)
	exclude(cmd, "wait", []string{"no-wait"}, "give one of them")
}

func (w *waitFlags) waits() bool { return w.wait && !w.noWait }

func (a *actionFlags) options() deadletter.Options {
	return deadletter.Options{Actor: cmp.Or(a.actor, whoami()), Reason: a.reason}
}

func (a *actionFlags) operator(s *settings, db admin.DB) admin.Operator {
	return admin.Operator{DB: db, Actor: a.options().Actor, Reason: a.reason, Schema: s.schema}
}

func whoami() string {
	name := "unknown"
	if u, err := user.Current(); err == nil && u.Username != "" {
		name = u.Username
	}
	if host, err := os.Hostname(); err == nil {
		name += "@" + host
	}
	return name
}

// confirm asks before more than one item is changed, and refuses without a terminal. It returns the number of items
// that the user agreed to, or 0 if there was no need to ask.
func (s *settings) confirm(ctx context.Context, act actionFlags, verb string, n int, item, selection string) (int, error) {
	if n <= 1 || act.yes {
		return 0, nil
	}
	return n, s.askYesNo(ctx, strings.ToUpper(verb[:1])+verb[1:]+" "+selection, pluralize(n, item)+" are selected", verb+" them all")
}

// askYesNo returns nil if the operator answers yes. Without a terminal it returns an error that gives the reason for
// asking and the effect of --yes.
func (s *settings) askYesNo(ctx context.Context, question, reason, effect string) error {
	if s.interactive == nil || !s.interactive() {
		return &exitError{exitRefused, fmt.Errorf("%s, and there is no terminal to ask: give --yes to %s", reason, effect)}
	}
	printf(s.errOut, "%s? [y/N] ", question)
	answer := make(chan string, 1)
	go func() { // a read from a terminal cannot be cancelled
		text, _ := bufio.NewReader(s.in).ReadString('\n') // end of input means no
		answer <- strings.ToLower(strings.TrimSpace(text))
	}()
	select {
	case <-ctx.Done():
	case text := <-answer:
		if text == "y" || text == "yes" {
			return nil
		}
	}
	return &exitError{exitRefused, errNotConfirmed}
}

var errNotConfirmed = errors.New("not confirmed, nothing was changed: answer y, or give --yes")

// stdinIsTerminal reports whether the program can ask the operator for confirmation.
func stdinIsTerminal() bool { return isTerminal(os.Stdin) }

// isTerminal reports whether f is a terminal. A test for a character device would not do, because cron and systemd
// start programs with the null device.
func isTerminal(f *os.File) bool { return term.IsTerminal(int(f.Fd())) }
