package main

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/spf13/cobra"

	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/report"
)

func workerListCommand(s *settings) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List processes with their build, roles, leases and last error",
		Long: `List the application's processes. A process is alive, stopped after a clean
shutdown, or lost after 30s without a report. Ended processes are listed for a
day.

The last error of each worker follows the table, and so do the failed attempts of
queued commands and jobs. The errors may contain sensitive data.`,
		Example: examples("worker list", "worker list -o json"),
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return s.withDatabase(cmd.Context(), func(db *pgxpool.Pool) error {
				processes, err := report.Read(cmd.Context(), db, s.schema)
				return printResult(s, pgsql.NotNull(processes), s.addRemedy(err), printProcesses)
			})
		},
	}
	s.addOutputFlag(cmd)
	return cmd
}

// printProcesses prints the processes and the last error of each worker.
func printProcesses(out io.Writer, processes []report.Process, now time.Time) error {
	if len(processes) == 0 {
		return printLine(out, "no process has reported")
	}
	w := newTable(out, "PROCESS", "STATE", "BUILD", "ROLES", "AGE", "LAST SEEN", "LEASES")
	for _, p := range processes {
		leases := mapSlice(p.Leases, func(l report.Lease) string { return fmt.Sprintf("%s v%d/%d", l.Consumer, l.Version, l.Segment) })
		if p.State == report.Alive && slices.ContainsFunc(p.Workers, report.Worker.Failing) {
			p.State += ", failing"
		}
		printf(w, "%s\t%s\t%s\t%s\t%s\t%s\t%s\n", p.ID, p.State, sanitize(orDash(cmp.Or(p.Version, p.Build)), 60), formatList(p.Roles),
			formatAge(p.Started, now), formatAge(p.Seen, now), sanitize(formatList(leases), 200))
	}
	for _, p := range processes {
		for _, worker := range p.Workers {
			if f := worker.LastError; f != nil {
				cause := string(f.Cause)
				if f.Object != "" {
					cause += ": " + f.Object
				}
				state := "has recovered; it failed " + formatDue(f.At, now)
				if worker.Failing() {
					state = "began to fail " + formatDue(worker.FailingSince, now)
				}
				printf(w, "\n%s: %s %s (%s)\n  %s\n", p.ID, strings.TrimSpace(string(worker.Kind)+" "+worker.Name), state, cause, sanitize(f.Error, 500))
			}
		}
		for _, a := range p.Attempts {
			if p.State == report.Alive && a.Faults() > 0 && a.LastError != nil {
				printf(w, "\n%s: %s %s has failed in %d of %d %s in the last 5m\n  %s\n",
					p.ID, a.Kind, sanitize(a.Name, 120), a.Faults(), a.Total(), a.Step, sanitize(a.LastError.Error, 500))
			}
		}
	}
	return w.Flush()
}
