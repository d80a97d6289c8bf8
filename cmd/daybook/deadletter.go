package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/spf13/cobra"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/ops/browse"
	"github.com/daybook-go/daybook/internal/ops/letteradmin"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
	"github.com/daybook-go/daybook/outbox/deadletter"
)

func deadLetterCommand(s *settings) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "deadletter",
		Short: "Inspect, redrive and discard dead letters",
		Long: `A dead letter is a message that a consumer failed to process. It blocks later
messages with the same partition key until it succeeds or is discarded. Other
keys are not affected.

A redrive is stored as a plan: a bulk operation on a fixed selection. The
application's workers run it, even after this command exits.

Exit codes: 0 done, 1 failed, 2 refused or nothing selected, 3 the awaited plan
was stopped, was cancelled or had failures, 130 the wait was interrupted.`,
		Example: examples(`deadletter groups`, `deadletter redrive --consumer invoices --wait`),
		Args:    rejectUnknownCommand,
		RunE:    showHelp,
	}
	cmd.AddCommand(deadLetterListCommand(s), deadLetterGroupsCommand(s), deadLetterShowCommand(s), redriveCommand(s), discardCommand(s), undoDiscardCommand(s),
		redrivePlansCommand(s), cancelRedriveCommand(s), deadLetterStatusCommand(s))
	groupCommands(cmd, "Inspect", "status", "groups", "list", "show")
	groupCommands(cmd, "Resolve", "redrive", "discard", "undo")
	groupCommands(cmd, "Follow redrives", "plans", "cancel")
	return cmd
}

// withDeadLetters calls f with the store's dead-letter API. See withDatabase for requireExplicit.
func (s *settings) withDeadLetters(ctx context.Context, f func(*deadletter.Letters) error) error {
	return s.withSelectedLetters(ctx, nil, &deadLetterFilter{}, f)
}

// withSelectedLetters is like withDeadLetters for the dead letter whose ID is in args, or for those that sel selects. It
// finds the shard of the ID and checks its tenant. It adds the tenant to the partition key in sel.
func (s *settings) withSelectedLetters(ctx context.Context, args []string, sel *deadLetterFilter, f func(*deadletter.Letters) error) error {
	prepare := func(pool *pgxpool.Pool) error { return sel.addTenantToKey(ctx, pool, s.schema) }
	if len(args) == 1 {
		id, err := parseID("dead letter", args[0])
		if err != nil {
			return err
		}
		if err := s.findShard(ctx, s.ownedLetter(id)); err != nil {
			return err
		}
		prepare = func(pool *pgxpool.Pool) error { return s.checkOwner(ctx, pool, s.ownedLetter(id)) }
	}
	byTenant := s.allShards()
	return s.withDatabase(ctx, func(pool *pgxpool.Pool) error {
		if err := prepare(pool); err != nil {
			return err
		}
		if byTenant {
			if err := s.warnOfOtherInboxes(ctx); err != nil {
				return err
			}
		}
		letters, err := letteradmin.New(pool, deadletter.Config{Schema: s.schema})
		if err != nil {
			return err
		}
		return f(letters)
	})
}

func deadLetterListCommand(s *settings) *cobra.Command {
	var sel deadLetterFilter
	var pages paging
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List dead letters",
		Long: `List dead letters without their payloads. By default only open ones are listed:
those that are retrying automatically, and those that are parked until an
operator acts.`,
		Example: examples(`deadletter list --consumer invoices --since 2h`, `deadletter list --state discarded -o json`),
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			f, err := sel.filter(time.Now())
			if err := cmp.Or(err, pages.validate()); err != nil {
				return err
			}
			s.required = sel.names()
			return s.withSelectedLetters(cmd.Context(), nil, &sel, func(letters *deadletter.Letters) error {
				f.Sequence = sel.sequence
				all, next, err := readPages(pages, func(after string, limit int) ([]deadletter.Letter, string, error) {
					f.After, f.Limit = after, limit
					page, err := letters.List(cmd.Context(), f)
					return page.Letters, page.Next, err
				})
				return printResult(s, deadletter.Page{Letters: all, Next: next}, err, printDeadLetters)
			})
		},
	}
	sel.addFlags(cmd, true)
	pages.addFlags(cmd, "maximum number of dead letters")
	s.addOutputFlag(cmd)
	return cmd
}

func deadLetterGroupsCommand(s *settings) *cobra.Command {
	var sel deadLetterFilter
	var limit int
	cmd := &cobra.Command{
		Use:   "groups",
		Short: "Group open dead letters by cause",
		Long: `Group open dead letters by cause, largest group first. Pass a value from the
GROUP column to --group to list, redrive or discard that group.`,
		Example: examples(`deadletter groups --consumer invoices`),
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			f, err := sel.filter(time.Now())
			if err != nil {
				return err
			}
			f.Limit, s.required = limit, sel.names()
			return s.withDeadLetters(cmd.Context(), func(letters *deadletter.Letters) error {
				groups, err := letters.Groups(cmd.Context(), f)
				return printResult(s, groups, err, printGroups)
			})
		},
	}
	sel.addCommonFlags(cmd)
	cmd.Flags().IntVar(&limit, "limit", 100, "maximum number of groups")
	s.addOutputFlag(cmd)
	return cmd
}

func deadLetterShowCommand(s *settings) *cobra.Command {
	var raw string
	cmd := &cobra.Command{
		Use:   "show LETTER",
		Short: "Show a dead letter's error, history and payload",
		Long: `Show a dead letter's error, history and payload. LETTER is an ID from "daybook
deadletter list". The payload may contain sensitive data. JSON output encodes it
in base64.`,
		Example: examples(`deadletter show 0190f5fe-7c00-7a00-8000-000000000000`),
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			id, err := parseID("dead letter", args[0])
			if err != nil {
				return err
			}
			return s.withSelectedLetters(cmd.Context(), args, nil, func(letters *deadletter.Letters) error {
				d, err := letters.Show(cmd.Context(), id)
				switch {
				case err != nil:
					return err
				case raw != "":
					return s.writeRaw(raw, d.Message.Data)
				case s.json:
					return printJSON(s.out, detailJSON(d))
				}
				return printDeadLetter(s.out, d, time.Now())
			})
		},
	}
	addOwnerFlag(cmd, "dead letter")
	cmd.Flags().StringVar(&raw, "raw", "", "write only the payload to a new `FILE`, or to standard output with -")
	s.addOutputFlag(cmd)
	return cmd
}

// writeRaw writes a payload to a new file that only its owner can read, or to standard output if name is "-". On a
// terminal, an unprintable payload is shown as a hex dump.
func (s *settings) writeRaw(name string, data []byte) error {
	if name == "-" {
		if f, ok := s.out.(*os.File); ok && isTerminal(f) && !isPrintable(data) {
			return printPayload(s.out, data)
		}
		_, err := s.out.Write(data)
		return err
	}
	file, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = file.Write(data)
	return errors.Join(err, file.Close())
}

func deadLetterStatusCommand(s *settings) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Count blocked partition keys per consumer",
		Long: `Count blocked partition keys per consumer. RETRYING keys are retried
automatically, PARKED keys wait for an operator, and DRAINING keys are
processing their backlog. QUEUED counts the messages behind the failed ones.`,
		Example: examples(`deadletter status -o json`),
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return s.withDeadLetters(cmd.Context(), func(letters *deadletter.Letters) error {
				status, err := letteradmin.Status(cmd.Context(), letters)
				return printResult(s, status, err, printBlockedKeys)
			})
		},
	}
	s.addOutputFlag(cmd)
	return cmd
}

// deadLetterFilter holds the flags that select dead letters.
type deadLetterFilter struct {
	consumer, tenant, topic, sequence, group, typ, state, kind, since, until string
	version                                                                  int
}

// addCommonFlags adds the filters that apply to groups as well as to single dead letters.
func (s *deadLetterFilter) addCommonFlags(cmd *cobra.Command) {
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
	f.StringVar(&s.tenant, "tenant", "", "filter by tenant `NAME`")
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

// addTenantToKey gives the partition key its stored form, if the filter names a tenant of a store with tenants.
func (s *deadLetterFilter) addTenantToKey(ctx context.Context, pool *pgxpool.Pool, schema string) error {
	if s.tenant == "" || s.sequence == "" || tenancy.OfKey(s.sequence) == s.tenant {
		return nil
	}
	hasTenants, err := tenantsql.HasTenants(ctx, pool, schema)
	if !hasTenants {
		return err
	}
	letters, err := letteradmin.New(pool, deadletter.Config{Schema: schema})
	if err != nil {
		return err
	}
	f, err := s.filter(time.Now())
	if err != nil {
		return err
	}
	asGiven, err := letters.List(ctx, f) // an inbox keeps the key of its sender
	if len(asGiven.Letters) == 0 {
		s.sequence = tenancy.Key(s.tenant, s.sequence)
	}
	return err
}

// names returns the names that the filter refers to.
func (s *deadLetterFilter) names() []givenName {
	names := []givenName{{browse.ConsumerNames, s.consumer}, {browse.LetterOwnerNames, s.tenant},
		{browse.TopicNames, s.topic}, {browse.GroupNames, s.group}, {browse.MessageTypeNames, s.typ}}
	if s.consumer != "" && s.version != 0 {
		names = append(names, givenName{browse.VersionNames, fmt.Sprintf("%s v%d", s.consumer, s.version)})
	}
	return names
}

func (s *deadLetterFilter) filter(now time.Time) (deadletter.Filter, error) {
	f := deadletter.Filter{
		Consumer: s.consumer, Version: s.version, Topic: s.topic, Sequence: s.sequence, Fingerprint: s.group,
		Type: s.typ, State: deadletter.State(s.state), Kind: s.kind, Tenant: s.tenant,
	}
	var err, err2 error
	f.Since, err = browse.ParseTime("--since", s.since, now)
	f.Until, err2 = browse.ParseTime("--until", s.until, now)
	return f, errors.Join(err, err2)
}

// selection returns the dead letter whose ID is in args, or else the dead letters that the flags select.
func (s *deadLetterFilter) selection(args []string, now time.Time) (deadletter.Selection, error) {
	f, err := s.filter(now)
	if err != nil {
		return deadletter.Selection{}, err
	}
	if len(args) == 1 {
		if *s != (deadLetterFilter{tenant: s.tenant}) {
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
