package main

import (
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/spf13/cobra"

	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/internal/worker/report"
)

// faultsInStatus is the number of rows that status prints of the work with faults.
const faultsInStatus = 10

func workerResultsCommand(s *settings) *cobra.Command {
	const kinds = "command, step, read, job or store"
	var kind string
	cmd := &cobra.Command{
		Use:   "results",
		Short: "List how commands, saga steps, reads and jobs have ended",
		Long: `List how each command type, saga step, read of a projection and job has ended in
the last five minutes, in all live processes. The worst come first.

FAULTS is the share that has failed or timed out. A refusal is no fault. STATE is
failing if the work keeps ending in a fault, which status reports as a problem.
The latest fault of each follows the table. It may contain sensitive data.`,
		Example: examples("worker results", "worker results --kind command -o json"),
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if kind != "" && !slices.Contains(report.WorkKinds, report.WorkKind(kind)) {
				return fmt.Errorf("--kind %q is unknown: use %s", kind, kinds)
			}
			return s.withDatabase(cmd.Context(), func(db *pgxpool.Pool) error {
				results, err := overview.ReadResults(cmd.Context(), db, s.schema, report.WorkKind(kind))
				return printResult(s, results, s.addRemedy(err), printResults)
			})
		},
	}
	cmd.Flags().StringVar(&kind, "kind", "", "list only this `KIND` of work: "+kinds)
	s.addOutputFlag(cmd)
	return cmd
}

// printResults prints all results, and then the latest fault of each.
func printResults(out io.Writer, results []overview.Result, now time.Time) error {
	if len(results) == 0 {
		return printLine(out, "no work has ended in the last five minutes")
	}
	if err := printResultTable(out, results); err != nil {
		return err
	}
	for _, r := range results {
		if r.LastError == nil {
			continue
		}
		err := printf(out, "\n%s %s, %s: %s\n  %s\n", r.Kind, workName(r.Work), formatDue(r.LastError.At, now), r.Cause(), sanitize(r.LastError.Error, 500))
		if err != nil {
			return err
		}
	}
	return nil
}

func printResultTable(out io.Writer, results []overview.Result) error {
	w := newTable(out, "WORK", "NAME", "SUCCEEDED", "REFUSED", "FAILED", "TIMED OUT", "FAULTS", "STATE")
	for _, r := range results {
		var states []string
		if r.Failing {
			states = append(states, "failing")
		}
		if r.Hanging > 0 {
			states = append(states, fmt.Sprint(r.Hanging, " hanging"))
		}
		printf(w, "%s\t%s\t%d\t%d\t%d\t%d\t%s\t%s\n", r.Kind, workName(r.Work), r.Succeeded, r.Refused, r.Failed, r.TimedOut, orDash(r.Share()), formatList(states))
	}
	return w.Flush()
}

func workName(w report.Work) string {
	if w.Step != "" {
		return sanitize(w.Name+"/"+w.Step, 120)
	}
	return sanitize(w.Name, 120)
}

// printFaults prints the section of status about results: the share of failed commands, and the work that had faults.
func printFaults(out io.Writer, r overview.Reading) error {
	if len(r.Processes) == 0 { // none has reported, or the reports could not be read
		return nil
	}
	var commands report.Counts
	var faults []overview.Result
	for _, result := range r.Results {
		if result.Kind == report.CommandWork {
			commands.Add(result.Counts)
		}
		if result.HasFaults() {
			faults = append(faults, result)
		}
	}
	summary := "none ended in the last 5m in a live process"
	if commands.Total() > 0 {
		summary = fmt.Sprintf("%d of %d failed or timed out in the last 5m (%s), %d refused",
			commands.Faults(), commands.Total(), overview.Share(commands.Faults(), commands.Total()), commands.Refused)
	}
	if err := printf(out, "commands    %s\n", summary); err != nil {
		return err
	}
	if err := printAttempts(out, r); err != nil || len(faults) == 0 {
		return err
	}
	printLine(out)
	if err := printResultTable(out, faults[:min(len(faults), faultsInStatus)]); err != nil || len(faults) <= faultsInStatus {
		return err
	}
	return printf(out, "and %d more: see `%s`\n", len(faults)-faultsInStatus, overview.OnShard(r.Shard, "daybook worker results"))
}

// printAttempts prints the share of failed attempts, if there are any. The results leave out those that a retry has mended.
func printAttempts(out io.Writer, r overview.Reading) error {
	var sum report.Counts
	for _, p := range r.Processes {
		for _, attempts := range p.Attempts {
			if p.State == report.Alive {
				sum.Add(attempts.Counts)
			}
		}
	}
	if sum.Faults() == 0 {
		return nil
	}
	return printf(out, "attempts    %d of %d of queued commands, calls and jobs failed in the last 5m (%s): see `%s`\n",
		sum.Faults(), sum.Total(), overview.Share(sum.Faults(), sum.Total()), overview.OnShard(r.Shard, "daybook worker list"))
}
