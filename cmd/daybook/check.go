package main

import (
	"fmt"
	"io"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/spf13/cobra"

	"github.com/daybook-go/daybook/eventstore/postgres"
)

const maxDefects = 100

// defect is the JSON form of a [postgres.Defect].
type defect struct {
	Stream string `json:"stream,omitempty"`
	Detail string `json:"detail"`
}

func checkCommand(s *settings) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "check",
		Short: "Verify the order and completeness of the event log",
		Long: `Read the whole log and compare it with the recorded version of each stream.
Up to 100 defects are listed. Payloads are not decoded.

Exit codes: 0 no defects, 1 defects were found or the check failed.`,
		Example: examples("check -o json"),
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return s.withStore(cmd.Context(), func(_ *pgxpool.Pool, store *postgres.Store) error {
				found, err := store.Check(cmd.Context(), maxDefects)
				defects := make([]defect, len(found))
				for i, d := range found {
					defects[i] = defect(d)
				}
				if err := printResult(s, defects, err, printDefects); err != nil {
					return err
				}
				if len(defects) > 0 {
					return fmt.Errorf("check: %d defects (at most %d are shown): the tables were changed outside Daybook; see docs/operations/runbooks.md", len(defects), maxDefects)
				}
				printLine(s.errOut, "Checked the order and completeness of the log only. Whether your code can read the payloads was not checked: "+
					"App.Migrate, App.Run and daybook.CheckShapes do that.")
				return nil
			})
		},
	}
	s.outputFlag(cmd)
	return cmd
}

func printDefects(out io.Writer, defects []defect, _ time.Time) (err error) {
	for _, d := range defects {
		_, err = printLine(out, postgres.Defect(d))
	}
	if len(defects) == 0 {
		_, err = printLine(out, "no defects")
	}
	return err
}
