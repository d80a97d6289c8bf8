package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/spf13/cobra"

	"github.com/daybook-go/daybook/outbox/deadletter"
	"github.com/daybook-go/daybook/saga/admin"
)

// The program's exit codes besides 0 and 1.
const (
	exitRefused     = 2   // nothing was changed: against the order or the state, nothing selected, or not confirmed
	exitPlan        = 3   // the plan that was waited for was stopped or cancelled, or something of it failed
	exitStuck       = 3   // the saga that was asked about does not go on by itself
	exitInterrupted = 130 // the wait was ended; the plan goes on
)

// exitError is an error with an exit code of its own.
type exitError struct {
	code int
	err  error
}

func (e *exitError) Error() string { return e.err.Error() }
func (e *exitError) Unwrap() error { return e.err }

// exitCode is what the program ends with.
func exitCode(err error) int {
	var exit *exitError
	switch {
	case err == nil:
		return 0
	case errors.As(err, &exit):
		return exit.code
	case errors.Is(err, deadletter.ErrRefused), errors.Is(err, deadletter.ErrNotFound),
		errors.Is(err, admin.ErrOperatorRefused), errors.Is(err, admin.ErrNoInstance), errors.Is(err, admin.ErrNoPlan):
		return exitRefused
	}
	return 1
}

func deadletterCommand(s *settings) *cobra.Command {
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
		Args:    unknownVerb,
		RunE:    func(cmd *cobra.Command, _ []string) error { return cmd.Help() }, // without it any argument would do
	}
	cmd.AddCommand(listCommand(s), groupsCommand(s), showCommand(s), redriveCommand(s), discardCommand(s), undoCommand(s),
		redrivePlansCommand(s), cancelCommand(s), deadStatusCommand(s))
	group(cmd, "Inspect", "status", "groups", "list", "show")
	group(cmd, "Resolve", "redrive", "discard", "undo")
	group(cmd, "Follow redrives", "plans", "cancel")
	return cmd
}

// withLetters runs f with the dead letters of the store. A change is never made in a database that nobody named.
func (s *settings) withLetters(ctx context.Context, change bool, f func(*deadletter.Letters) error) error {
	return s.withDatabase(ctx, change, func(pool *pgxpool.Pool) error {
		letters, err := deadletter.New(pool, deadletter.Config{Schema: s.schema})
		if err != nil {
			return err
		}
		return f(letters)
	})
}

func listCommand(s *settings) *cobra.Command {
	var sel selector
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
			return s.withLetters(cmd.Context(), false, func(letters *deadletter.Letters) error {
				all, next, err := readPages(pages, func(after string, limit int) ([]deadletter.Letter, string, error) {
					f.After, f.Limit = after, limit
					page, err := letters.List(cmd.Context(), f)
					return page.Letters, page.Next, err
				})
				return printResult(s, deadletter.Page{Letters: all, Next: next}, err, printLetters)
			})
		},
	}
	sel.flags(cmd, true)
	pages.flags(cmd, "maximum number of dead letters")
	s.outputFlag(cmd)
	return cmd
}

func groupsCommand(s *settings) *cobra.Command {
	var sel selector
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
			f.Limit = limit
			return s.withLetters(cmd.Context(), false, func(letters *deadletter.Letters) error {
				groups, err := letters.Groups(cmd.Context(), f)
				return printResult(s, groups, err, printGroups)
			})
		},
	}
	sel.groupFlags(cmd)
	cmd.Flags().IntVar(&limit, "limit", 100, "maximum number of groups")
	s.outputFlag(cmd)
	return cmd
}

func showCommand(s *settings) *cobra.Command {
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
			return s.withLetters(cmd.Context(), false, func(letters *deadletter.Letters) error {
				d, err := letters.Show(cmd.Context(), id)
				switch {
				case err != nil:
					return err
				case raw != "":
					return s.writeRaw(raw, d.Message.Data)
				case s.json:
					return printJSON(s.out, detailJSON(d))
				}
				return printDetail(s.out, d, time.Now())
			})
		},
	}
	cmd.Flags().StringVar(&raw, "raw", "", "write only the payload to a new `FILE`, or to standard output with -")
	s.outputFlag(cmd)
	return cmd
}

// writeRaw gives the file to its owner only.
func (s *settings) writeRaw(name string, data []byte) error {
	if name == "-" {
		if f, ok := s.out.(*os.File); ok && isTerminal(f) && !printable(data) {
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

func deadStatusCommand(s *settings) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Count blocked partition keys per consumer",
		Long: `Count blocked partition keys per consumer. RETRYING keys are retried
automatically, PARKED keys wait for an operator, and DRAINING keys are
processing their backlog. QUEUED counts the messages behind the failed ones.`,
		Example: examples(`deadletter status -o json`),
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return s.withLetters(cmd.Context(), false, func(letters *deadletter.Letters) error {
				status, err := letters.Status(cmd.Context())
				return printResult(s, status, err, printDeadStatus)
			})
		},
	}
	s.outputFlag(cmd)
	return cmd
}

func parseID(what, text string) (uuid.UUID, error) {
	id, err := uuid.Parse(text)
	if err != nil {
		return id, fmt.Errorf("%q is not a %s ID, which looks like 0190f5fe-7c00-7a00-8000-000000000000", text, what)
	}
	return id, nil
}
