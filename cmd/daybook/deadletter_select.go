package main

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"os/user"
	"time"

	"github.com/google/uuid"
	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/daybook-go/daybook/outbox/deadletter"
	"github.com/daybook-go/daybook/saga/admin"
)

// deadLetterFilter holds the flags that select dead letters.
type deadLetterFilter struct {
	consumer, topic, sequence, group, typ, state, kind, since, until string
	version                                                          int
}

// addCommonFlags adds the filters that apply to groups as well as to single dead letters.
func (s *deadLetterFilter) addCommonFlags(cmd *cobra.Command) {
	cmd.PreRunE = func(cmd *cobra.Command, _ []string) error { return rejectEmptyFilters(cmd) }
	f := cmd.Flags()
	f.StringVar(&s.consumer, "consumer", "", "filter by consumer `NAME`")
	f.IntVar(&s.version, "version", 0, "filter by consumer version")
	f.StringVar(&s.group, "group", "", "filter by a `GROUP` from daybook deadletter groups")
	f.StringVar(&s.since, "since", "", "last failed at or after `TIME`: 2006-01-02T15:04:05Z, or an age such as 2h")
	f.StringVar(&s.until, "until", "", "last failed before `TIME`")
}

// rejectEmptyFilters rejects a filter flag whose value is empty. A script with an unset variable would otherwise select
// everything.
func rejectEmptyFilters(cmd *cobra.Command) error {
	for _, name := range []string{"consumer", "group", "since", "until", "topic", "sequence", "type", "kind", "state", "reason-is", "step"} {
		if f := cmd.Flags().Lookup(name); f != nil && f.Changed && f.Value.String() == "" {
			return fmt.Errorf("--%s is empty: give it a value, or leave it out", name)
		}
	}
	return nil
}

// addFlags adds all filters. includeClosed says whether the command accepts the states of closed dead letters.
func (s *deadLetterFilter) addFlags(cmd *cobra.Command, includeClosed bool) {
	s.addCommonFlags(cmd)
	f := cmd.Flags()
	f.StringVar(&s.topic, "topic", "", "filter by topic (relays and inboxes only)")
	f.StringVar(&s.sequence, "sequence", "", "filter by partition `KEY`; requires --consumer")
	f.StringVar(&s.typ, "type", "", "filter by message type")
	f.StringVar(&s.kind, "kind", "", "filter by last failure: transient or permanent")
	usage := "filter by state: parked (default), retrying, or open for both"
	if includeClosed {
		usage = "filter by state: open (default), parked, retrying, closed, applied, discarded, behind or \"taken over\""
	}
	f.StringVar(&s.state, "state", "", usage)
}

func (s *deadLetterFilter) filter(now time.Time) (deadletter.Filter, error) {
	f := deadletter.Filter{
		Consumer: s.consumer, Version: s.version, Topic: s.topic, Sequence: s.sequence, Fingerprint: s.group,
		Type: s.typ, State: deadletter.State(s.state), Kind: s.kind,
	}
	var err, err2 error
	f.Since, err = parseTime("--since", s.since, now)
	f.Until, err2 = parseTime("--until", s.until, now)
	return f, errors.Join(err, err2)
}

func parseTime(flag, text string, now time.Time) (time.Time, error) {
	if text == "" {
		return time.Time{}, nil
	}
	if ago, err := time.ParseDuration(text); err == nil && ago >= 0 {
		return now.Add(-ago), nil
	}
	t, err := time.Parse(time.RFC3339, text)
	if err != nil {
		return t, fmt.Errorf("%s %q: give a time like 2006-01-02T15:04:05Z, or an age like 2h30m", flag, text)
	}
	return t, nil
}

// selection returns the dead letter whose ID is in args, or else the dead letters that the flags select.
func (s *deadLetterFilter) selection(args []string, now time.Time) (deadletter.Selection, error) {
	f, err := s.filter(now)
	if err != nil {
		return deadletter.Selection{}, err
	}
	if len(args) == 1 {
		if *s != (deadLetterFilter{}) {
			return deadletter.Selection{}, errors.New("name a dead letter, or select with flags, not both")
		}
		id, err := parseID("dead letter", args[0])
		return deadletter.One(id), err
	}
	switch {
	case *s == (deadLetterFilter{}):
		return deadletter.Selection{}, &exitError{exitRefused, errors.New("nothing is selected: name a dead letter, or give a filter such as --group or --consumer")}
	case f == (deadletter.Filter{Consumer: f.Consumer, Version: f.Version, Topic: f.Topic, Sequence: f.Sequence}) && f.Sequence != "":
		return deadletter.Sequence(f.Consumer, f.Version, f.Topic, f.Sequence), nil
	}
	return deadletter.Matching(f), nil
}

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

// stdinIsTerminal reports whether the program can ask the operator for confirmation.
func stdinIsTerminal() bool { return isTerminal(os.Stdin) }

// isTerminal reports whether f is a terminal. A test for a character device would not do, because cron and systemd
// start programs with the null device.
func isTerminal(f *os.File) bool { return term.IsTerminal(int(f.Fd())) }

// pluralize returns a count with its noun, such as "1 event" or "2 events".
func pluralize[N int | int64](n N, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

func idOrDash(id uuid.UUID) string {
	if id == uuid.Nil {
		return "-"
	}
	return id.String()
}
