package main

import (
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/spf13/cobra"

	"github.com/daybook-go/daybook/cmd/daybook/internal/display"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/worker/report"
)

func workerListCommand(s *settings) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List processes with their build, roles, leases and last error",
		Long: `List the application's processes. A process is alive, stopped after a clean
shutdown, or lost after 30s without a report. Ended processes are listed for a
day. Processes of releases that write no report are missing.

The last error of each worker follows the table. It may contain sensitive data.`,
		Example: examples("worker list", "worker list -o json"),
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return s.withDatabase(cmd.Context(), false, func(db *pgxpool.Pool) error {
				processes, err := report.Read(cmd.Context(), db, s.schema)
				return printResult(s, pgsql.NotNull(processes), s.addRemedy(err), display.PrintProcesses)
			})
		},
	}
	s.addOutputFlag(cmd)
	return cmd
}
