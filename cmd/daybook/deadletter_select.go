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

// selector are the flags that select letters.
type selector struct {
	consumer, topic, sequence, group, typ, state, kind, since, until string
	version                                                          int
}

func (s *selector) groupFlags(cmd *cobra.Command) {
	cmd.PreRunE = func(cmd *cobra.Command, _ []string) error { return noneEmpty(cmd) }
	f := cmd.Flags()
	f.StringVar(&s.consumer, "consumer", "", "filter by consumer `NAME`")
	f.IntVar(&s.version, "version", 0, "filter by consumer version")
	f.StringVar(&s.group, "group", "", "filter by a `GROUP` from daybook deadletter groups")
	f.StringVar(&s.since, "since", "", "last failed at or after `TIME`: 2006-01-02T15:04:05Z, or an age such as 2h")
	f.StringVar(&s.until, "until", "", "last failed before `TIME`")
}

// noneEmpty refuses a flag that is there without a value, as a script gives it whose variable is not set: it would select
// everything else as well.
func noneEmpty(cmd *cobra.Command) error {
	for _, name := range []string{"consumer", "group", "since", "until", "topic", "sequence", "type", "kind", "state", "reason-is", "step"} {
		if f := cmd.Flags().Lookup(name); f != nil && f.Changed && f.Value.String() == "" {
			return fmt.Errorf("--%s is empty: give it a value, or leave it out", name)
		}
	}
	return nil
}

func (s *selector) flags(cmd *cobra.Command, closed bool) {
	s.groupFlags(cmd)
	f := cmd.Flags()
	f.StringVar(&s.topic, "topic", "", "filter by topic (relays and inboxes only)")
	f.StringVar(&s.sequence, "sequence", "", "filter by partition `KEY`; requires --consumer")
	f.StringVar(&s.typ, "type", "", "filter by message type")
	f.StringVar(&s.kind, "kind", "", "filter by last failure: transient or permanent")
	usage := "filter by state: parked (default), retrying, or open for both"
	if closed {
		usage = "filter by state: open (default), parked, retrying, closed, applied, discarded, behind or \"taken over\""
	}
	f.StringVar(&s.state, "state", "", usage)
}

func (s *selector) filter(now time.Time) (deadletter.Filter, error) {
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

// selection is the letter that is named, or what the flags say.
func (s *selector) selection(args []string, now time.Time) (deadletter.Selection, error) {
	f, err := s.filter(now)
	if err != nil {
		return deadletter.Selection{}, err
	}
	if len(args) == 1 {
		if *s != (selector{}) {
			return deadletter.Selection{}, errors.New("name a dead letter, or select with flags, not both")
		}
		id, err := parseID("dead letter", args[0])
		return deadletter.One(id), err
	}
	switch {
	case *s == (selector{}):
		return deadletter.Selection{}, &exitError{exitRefused, errors.New("nothing is selected: name a dead letter, or give a filter such as --group or --consumer")}
	case f == (deadletter.Filter{Consumer: f.Consumer, Version: f.Version, Topic: f.Topic, Sequence: f.Sequence}) && f.Sequence != "":
		return deadletter.Sequence(f.Consumer, f.Version, f.Topic, f.Sequence), nil
	}
	return deadletter.Matching(f), nil
}

// action are the flags of what changes letters.
type action struct {
	actor, reason string
	yes, dryRun   bool
}

func (a *action) flags(cmd *cobra.Command, needed bool) {
	usage := "reason for the audit record"
	if needed {
		usage += " (required)"
	}
	cmd.Flags().StringVar(&a.reason, "reason", "", usage)
	cmd.Flags().StringVar(&a.actor, "actor", "", "name for the audit record (default user@host)")
}

func (a *action) wideFlags(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&a.yes, "yes", false, "do not ask for confirmation")
	cmd.Flags().BoolVar(&a.dryRun, "dry-run", false, "show the selection without changing anything")
}

func (a *action) options() deadletter.Options {
	return deadletter.Options{Actor: cmp.Or(a.actor, whoami()), Reason: a.reason}
}

func (a *action) operator(s *settings, db admin.DB) admin.Operator {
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

// onTerminal reports whether somebody can be asked.
func onTerminal() bool { return isTerminal(os.Stdin) }

// isTerminal tells a terminal from other devices: cron and systemd start programs with the null device.
func isTerminal(f *os.File) bool { return term.IsTerminal(int(f.Fd())) }

// counted is a number of things.
func counted[N int | int64](n N, thing string) string {
	if n == 1 {
		return "1 " + thing
	}
	return fmt.Sprintf("%d %ss", n, thing)
}

// idOrNone is the text of an id, or a dash.
func idOrNone(id uuid.UUID) string {
	if id == uuid.Nil {
		return "-"
	}
	return id.String()
}
