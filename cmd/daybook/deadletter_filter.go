package main

import (
	"errors"
	"time"

	"github.com/spf13/cobra"

	"github.com/daybook-go/daybook/outbox/deadletter"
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

// selection returns the dead letter whose ID is in args, or else the dead letters that the flags select.
func (s *deadLetterFilter) selection(args []string, now time.Time) (deadletter.Selection, error) {
	f, err := s.filter(now)
	if err != nil {
		return deadletter.Selection{}, err
	}
	if len(args) == 1 {
		if *s != (deadLetterFilter{}) {
			return deadletter.Selection{}, errors.New("give a dead letter ID or select with flags, not both")
		}
		id, err := parseID("dead letter", args[0])
		return deadletter.One(id), err
	}
	switch {
	case *s == (deadLetterFilter{}):
		return deadletter.Selection{}, &exitError{exitRefused, errors.New("nothing is selected: give a dead letter ID, or a filter such as --group or --consumer")}
	case f == (deadletter.Filter{Consumer: f.Consumer, Version: f.Version, Topic: f.Topic, Sequence: f.Sequence}) && f.Sequence != "":
		return deadletter.Sequence(f.Consumer, f.Version, f.Topic, f.Sequence), nil
	}
	return deadletter.Matching(f), nil
}
