package main

import (
	"fmt"
	"io"
	"math/big"
	"time"

	"github.com/spf13/cobra"
)

const workerAssumptions = `Assumes a steady rate, work spread evenly over keys, and a duration that does not
grow with the load. The database may reach its limit first.`

type workerEstimate struct {
	BusySlots float64 `json:"busy_slots"`
	Slots     int64   `json:"slots"`
	Processes int64   `json:"processes"`
	// The remaining fields describe CurrentProcesses if it is set, and Processes otherwise.
	CurrentProcesses *int64  `json:"current_processes,omitempty"`
	Capacity         float64 `json:"capacity_per_second"`
	DrainSeconds     *int64  `json:"drain_seconds"`
	Never            bool    `json:"never"`
	// Missing is the number of additional processes that are needed for a backlog to shrink.
	Missing          int64 `json:"missing_processes"`
	MissingForTarget int64 `json:"missing_for_target"`
}

func planWorkersCommand(s *settings) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "workers --rate N --duration TIME",
		Short: "Estimate worker processes and the time to drain a backlog",
		Long: `A slot handles one message at a time, like a command worker or a projection segment.

  busy slots = rate × duration
  slots      = busy slots ÷ utilization, rounded up
  processes  = slots ÷ slots per process, rounded up
  capacity   = processes × slots per process ÷ duration
  drain time = backlog ÷ (capacity − rate), as in "daybook status"

With --processes, capacity and drain time are those of the processes that you run now.
Without spare capacity the drain time is "never", or null in JSON. The exit code is still 0.

` + workerAssumptions,
		Example: "  daybook plan workers --rate 2000 --duration 150ms --utilization 0.7 --slots 20 --backlog 600000\n" +
			"  daybook plan workers --rate 2000 --duration 150ms --slots 20 --backlog 600000 --processes 12",
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			e, err := estimateWorkers(&quantities{cmd: cmd})
			return printResult(s, e, err, printWorkerEstimate)
		},
	}
	cmd.Flags().String("rate", "", "`N` messages arrive per second (required)")
	cmd.Flags().String("duration", "", "mean `TIME` to handle one message, such as 150ms (required)")
	cmd.Flags().String("utilization", "0.7", "target `FRACTION` of slots that are busy")
	cmd.Flags().String("slots", "1", "one process handles `N` messages at once")
	cmd.Flags().String("backlog", "0", "`N` messages are waiting")
	cmd.Flags().String("processes", "", "`N` processes run now (default: as many as needed)")
	s.addOutputFlag(cmd)
	return cmd
}

func estimateWorkers(q *quantities) (e workerEstimate, err error) {
	rate, duration, utilization := q.positive("rate"), q.seconds("duration"), q.fraction("utilization")
	perProcess, backlog, current := q.integer("slots", 1), q.count("backlog"), q.optional("processes", q.count)
	if q.err != nil {
		return e, q.err
	}
	busy := multiply(rate, duration)
	slots := divide(busy, utilization)
	if toFloat(slots) > maxQuantity {
		return e, fmt.Errorf("--rate %s and --duration %s need more than 1e12 slots: check their units", q.text("rate"), q.text("duration"))
	}
	e = workerEstimate{BusySlots: toFloat(busy), Slots: roundUp(slots), Processes: roundUp(divide(slots, perProcess))}
	running := e.Processes
	if current != nil {
		running, e.CurrentProcesses = roundDown(current), &running
	}
	capacity := divide(multiply(big.NewRat(running, 1), perProcess), duration)
	e.Capacity, e.MissingForTarget = toFloat(capacity), max(0, e.Processes-running)
	if e.DrainSeconds, err = drainSeconds(roundDown(backlog), capacity, rate); err != nil {
		return e, fmt.Errorf("--backlog %s %w: check it, or raise --processes", q.text("backlog"), err)
	}
	if e.Never = e.DrainSeconds == nil; e.Never {
		e.Missing = max(1, roundDown(divide(busy, perProcess))+1-running)
	}
	return e, nil
}

func printWorkerEstimate(out io.Writer, e workerEstimate, _ time.Time) error {
	processes := func(n int64) string { return formatQuantity(n, "process", "processes") }
	printf(out, "Load      %s\n", formatQuantity(e.BusySlots, "busy slot", "busy slots"))
	printf(out, "Needed    %s in %s\n", formatQuantity(e.Slots, "slot", "slots"), processes(e.Processes))
	if e.MissingForTarget > 0 {
		printf(out, "Running   %s; add %s to meet the target utilization\n", processes(*e.CurrentProcesses), formatNumber(e.MissingForTarget))
	} else if e.CurrentProcesses != nil {
		printf(out, "Running   %s\n", processes(*e.CurrentProcesses))
	}
	printf(out, "Capacity  %s/s\n", formatNumber(e.Capacity))
	if e.Never {
		printf(out, "Backlog   never drains: at least %s missing\n", formatQuantity(e.Missing, "worker process is", "worker processes are"))
	} else if *e.DrainSeconds > 0 {
		printf(out, "Backlog   drained in %s\n", formatSeconds(*e.DrainSeconds))
	}
	return printVerbatim(out, "\n"+workerAssumptions+"\n")
}

func formatQuantity[N int64 | float64](n N, singular, plural string) string {
	if formatNumber(n) == "1" {
		return "1 " + singular
	}
	return formatNumber(n) + " " + plural
}
