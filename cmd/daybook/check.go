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
	"github.com/daybook-go/daybook/internal/store/pgstore"
)

const maxDefects = 100

// defect is the JSON form of a [postgres.Defect].
type defect struct {
	Stream string `json:"stream,omitempty"`
	Detail string `json:"detail"`
}

func checkCommand(s *settings) *cobra.Command {
	var onlyFindings bool
	var failOn string
	cmd := &cobra.Command{
		Use:   "check",
		Short: "Verify the event log, and list the applications' findings",
		Long: `Read the whole log and compare it with the recorded version of each stream.
Up to 100 defects are listed. Payloads are not decoded.

Then list the findings that applications have recorded: risks of wrong or lost
data, each with its remedy. With -o json they go to standard error, unless
--findings is set.

Exit codes: 0 no defects, 1 defects were found or the check failed.
With --findings: 1 if a finding is not accepted. A suspicion, which a correct
program can raise too, counts only with --fail-on suspicion.`,
		Example: examples("check", "check --findings -o json", "check --findings --fail-on suspicion"),
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			switch {
			case cmd.Flags().Changed("fail-on") && failOn != onSuspicion:
				return fmt.Errorf("--fail-on is %q: use %s, or leave the flag out", failOn, onSuspicion)
			case failOn != "" && !onlyFindings:
				return errors.New("--fail-on applies to findings: add --findings")
			}
			return s.withStore(cmd.Context(), func(pool *pgxpool.Pool, store *pgstore.Store) error {
				if onlyFindings {
					return s.checkFindings(cmd.Context(), pool, failOn == onSuspicion)
				}
				return s.checkLog(cmd.Context(), pool, store)
			})
		},
	}
	cmd.Flags().BoolVar(&onlyFindings, "findings", false, "list only the findings, without reading the log")
	cmd.Flags().StringVar(&failOn, "fail-on", "", "with --findings, also exit with code 1 on this `LEVEL`: suspicion")
	s.addOutputFlag(cmd)
	return cmd
}

func (s *settings) checkLog(ctx context.Context, pool *pgxpool.Pool, store *pgstore.Store) error {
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
		"App.Migrate and App.Run do that.")
	return nil
}

func (s *settings) checkFindings(ctx context.Context, pool *pgxpool.Pool, suspicionsCount bool) error {
	findings, err := findingstore.ListWithErasures(ctx, pool, s.schema)
	if err := printResult(s, findings, err, s.printFindings); err != nil {
		return err
	}
	if slices.ContainsFunc(findings, func(f findingstore.Stored) bool { return !f.Accepted && (suspicionsCount || !f.Suspicion) }) {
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
		if f.Suspicion && !f.Accepted {
			err = printLine(out, "  note:   a suspicion, which counts only with --fail-on suspicion")
		}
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
