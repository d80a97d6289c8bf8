package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/spf13/cobra"

	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/ops/findingstore"
)

const maxDefects = 100

// defect is the JSON form of a [postgres.Defect].
type defect struct {
	Stream string `json:"stream,omitempty"`
	Detail string `json:"detail"`
}

func checkCommand(s *settings) *cobra.Command {
	var onlyFindings bool
	cmd := &cobra.Command{
		Use:   "check",
		Short: "Verify the event log, and list the applications' findings",
		Long: `Read the whole log and compare it with the recorded version of each stream.
Up to 100 defects are listed. Payloads are not decoded.

Then list the findings that applications have recorded: risks of wrong or lost
data, each with its remedy. With -o json they go to standard error, unless
--findings is set.

Exit codes: 0 no defects, 1 defects were found or the check failed.
With --findings: 1 if a finding is not accepted.`,
		Example: examples("check", "check --findings -o json"),
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return s.withStore(cmd.Context(), func(pool *pgxpool.Pool, store *postgres.Store) error {
				if onlyFindings {
					return s.checkFindings(cmd.Context(), pool)
				}
				return s.checkLog(cmd.Context(), pool, store)
			})
		},
	}
	cmd.Flags().BoolVar(&onlyFindings, "findings", false, "list only the findings, without reading the log")
	s.addOutputFlag(cmd)
	return cmd
}

func (s *settings) checkLog(ctx context.Context, pool *pgxpool.Pool, store *postgres.Store) error {
	found, err := store.Check(ctx, maxDefects)
	defects := make([]defect, len(found))
	for i, d := range found {
		defects[i] = defect(d)
	}
	if err := printResult(s, defects, err, printDefects); err != nil {
		return err
	}
	out := s.out
	if s.json {
		out = s.errOut // the JSON output is a list of defects
	}
	if findings, err := findingstore.ListWithErasures(ctx, pool, s.schema); err != nil {
		printError(s.errOut, err) // the role may have access to the log only
	} else if len(findings) > 0 {
		if err := s.printFindings(out, findings, time.Now()); err != nil {
			return err
		}
	}
	if len(defects) > 0 {
		return fmt.Errorf("check: %d defects (at most %d are shown): the tables were changed outside Daybook; see docs/operations/runbooks.md", len(defects), maxDefects)
	}
	printLine(s.errOut, "Checked the order and completeness of the log only. Whether your code can read the payloads was not checked: "+
		"App.Migrate, App.Run and daybook.CheckShapes do that.")
	return nil
}

func (s *settings) checkFindings(ctx context.Context, pool *pgxpool.Pool) error {
	findings, err := findingstore.ListWithErasures(ctx, pool, s.schema)
	if err := printResult(s, findings, err, s.printFindings); err != nil {
		return err
	}
	if slices.ContainsFunc(findings, func(f findingstore.Stored) bool { return !f.Accepted }) {
		return errors.New("check: a finding is open: apply its remedy, or add its code to Config.Accept")
	}
	return nil
}

func (s *settings) printFindings(out io.Writer, findings []findingstore.Stored, _ time.Time) (err error) {
	for _, f := range findings {
		state := "finding"
		if f.Accepted {
			state = "accepted finding"
		}
		err = printf(out, "%s %s\n  cause:  %s\n  remedy: %s\n  from:   %s, checked %s\n",
			state, f.ID(), f.Cause, s.hint(f.Remedy), f.Program, f.CheckedAt.UTC().Format(time.RFC3339))
	}
	if len(findings) == 0 {
		err = printLine(out, "no findings")
	}
	return err
}

func printDefects(out io.Writer, defects []defect, _ time.Time) (err error) {
	for _, d := range defects {
		err = printLine(out, postgres.Defect(d))
	}
	if len(defects) == 0 {
		err = printLine(out, "no defects")
	}
	return err
}
