package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/spf13/cobra"

	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/ops/overview"
)

// exitProblem means that a problem matched --fail-on.
const exitProblem = 3

// onSuspicion is the value of --fail-on that makes suspicions count.
const onSuspicion = "suspicion"

const statusHelp = `Show whether anything needs attention, each problem with its remedy, and the
state of all consumers, sagas and schedules.

CHECKPOINT is the log position that a consumer has processed. LAG counts the
events after it, and OLDEST is the age of the first. A ~ marks an estimate.
CATCH-UP is the time until the lag is gone at the current rates. To measure them,
the command takes a second reading after one second if a running consumer is
behind. BLOCKED counts the partition keys that wait behind a failed message,
whether it is still being retried or is parked, and the backlogs of tenants.

A problem is critical if processing has stopped or data may be inconsistent, and
a warning if some work is late or waits for an operator. A missing worker is
critical after 30s, even without lag. Lag is a warning after 1m and critical
after 10m. Lines marked info need no attention and never trigger --fail-on.
They include each speed-up that is off in a live process.

A suspicion is something that a correct program can show too. It matches only
--fail-on suspicion, or the kinds saga_not_completing, command_not_succeeding
and process_failing.

A cause such as a locked table has one line, and the problems that it explains
have none. They still match --fail-on. The command waits for no lock: it names
the holder, and shows the parts that it cannot read as unknown.

With shards, the problems of all come first, then the state of each. If a shard
cannot be read, the others are still shown.

Exit codes: 0 done, 1 the status could not be read, 3 --fail-on matched.`

// statusReport is the output of status.
type statusReport struct {
	Status        overview.Severity `json:"status"`
	Summary       string            `json:"summary"`
	SchemaVersion int               `json:"schema_version,omitzero"`
	Epoch         uuid.UUID         `json:"epoch,omitzero"`
	overview.Reading

	epoch  postgres.EpochInfo
	holder *postgres.Blocker // the oldest open append transaction, even if it delays no event yet
}

// statusFlags are the flags of status.
type statusFlags struct {
	over     time.Duration
	auto     bool // --over is not given
	segments bool
	failOn   []string
}

func statusCommand(s *settings) *cobra.Command {
	var f statusFlags
	cmd := &cobra.Command{
		Use:     "status",
		Short:   "Show problems and the lag of each consumer",
		Long:    statusHelp,
		Example: examples("status", "status --segments --over 10s", "status --fail-on warning", "status --fail-on critical,dead_letters -o json"),
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if f.over < 0 {
				return fmt.Errorf("--over %v is negative: give a duration such as 10s", f.over)
			}
			if f.auto = !cmd.Flags().Changed("over"); s.allShards() {
				return f.showShards(cmd.Context(), s)
			}
			report, err := f.read(cmd.Context(), s)
			if report.Shard != "" && s.shard == "" { // the operator may not know that there are other shards
				report.Problems = overview.Merge(report.Reading).Problems
				report.Status, report.Summary = report.Headline()
			}
			if s.json {
				report.Problems = report.ProblemsForScripts()
			}
			return cmp.Or(printResult(s, report, err, f.print), f.failure(report.Reading))
		},
	}
	cmd.Flags().DurationVar(&f.over, "over", 0, "measure rates over this interval; 0 takes one reading (default 1s if a consumer is behind)")
	cmd.Flags().BoolVar(&f.segments, "segments", false, "show one row per segment; JSON always includes segments")
	cmd.Flags().Func("fail-on", "exit with code 3 on any problem in this comma-separated `LIST`; suspicion includes warning, which includes critical. Values: "+
		strings.Join(failConditions(), ", "), f.addFailOn)
	s.addOutputFlag(cmd)
	return cmd
}

// measure reads the status. If over is positive, it reads again after that time to estimate the rates. With auto, it
// reads again after one second if a lagging consumer has no estimate.
func measure(ctx context.Context, read func() (overview.Reading, error), over time.Duration, auto bool) (overview.Reading, error) {
	first, err := read()
	if auto && !first.HeldUp() && slices.ContainsFunc(first.Consumers, func(c overview.Consumer) bool { return c.Working() && c.Lag.Count > 0 && c.CatchUp == nil }) {
		over = time.Second
	}
	if err != nil || over == 0 {
		return first, err
	}
	if !backoff.Sleep(ctx, over) {
		return first, ctx.Err()
	}
	second, err := read()
	second.Estimate(first)
	return second, err
}

func failConditions() []string {
	kinds := mapSlice(overview.Kinds(), func(k overview.Kind) string { return string(k) })
	return append([]string{onSuspicion, string(overview.Warning), string(overview.Critical)}, kinds...)
}

func (f *statusFlags) addFailOn(list string) error {
	for name := range strings.SplitSeq(list, ",") {
		name = strings.ReplaceAll(strings.ToLower(strings.TrimSpace(name)), "-", "_")
		if !slices.Contains(failConditions(), name) {
			return errors.New("use one or more of " + strings.Join(failConditions(), ", "))
		}
		f.failOn = append(f.failOn, name)
	}
	return nil
}

// failure returns an error for the most urgent problem that matches --fail-on, or nil.
func (f *statusFlags) failure(r overview.Reading) error {
	for _, p := range append(r.AllAttention(), r.Suspicions()...) {
		for _, name := range f.failOn {
			if matchesCondition(p, name) {
				return &exitError{exitProblem, fmt.Errorf("--fail-on %s: %s", name, p.Summary)}
			}
		}
	}
	return nil
}

// matchesCondition takes a suspicion, or a problem that needs attention.
func matchesCondition(p overview.Problem, name string) bool {
	switch {
	case name == onSuspicion:
		return true
	case p.Suspicion:
		return name == string(p.Kind) && p.Kind.IncludesSuspicions()
	}
	return name == string(overview.Warning) || name == string(p.Severity) || name == string(p.Kind)
}

func (f *statusFlags) print(out io.Writer, r statusReport, _ time.Time) error {
	printProblems(out, r.Reading)
	printSpeedups(out, r.SpeedupsOff)
	return f.printState(out, r)
}

func (f *statusFlags) printState(out io.Writer, r statusReport) error {
	if r.Shard != "" {
		printf(out, "\nshard       %s", r.Shard)
	}
	if r.SchemaVersion == 0 {
		printf(out, "\nschema      %q, version unknown\n", r.Schema)
	} else {
		printf(out, "\nschema      %q, version %d\n", r.Schema, r.SchemaVersion)
	}
	if r.Development {
		printf(out, "database    for development: Migrate rebuilds and retires by itself\n")
	}
	if r.Epoch != uuid.Nil {
		printf(out, "epoch       %s, %d partitions, since %s\n", r.Epoch, r.epoch.Partitions, r.epoch.CreatedAt.UTC().Format(time.RFC3339))
	}
	if r.Has(overview.PartLog) {
		printf(out, "safe head   %d of %d\n", r.Log.SafeHead, r.Log.Head)
	}
	if len(r.Unknown) > 0 {
		printf(out, "unknown     %s\n", formatList(mapSlice(r.Unknown, func(p overview.Part) string { return string(p) })))
	}
	if r.holder != nil && r.Standbys == nil { // a commit that waits for a standby must not be ended
		printf(out, "held by     %s\n", describeHolder(*r.holder))
	}
	return errors.Join(printFaults(out, r.Reading), printConsumers(out, r.Reading, f.segments), printMirrors(out, r.Mirrors),
		printSagaCounts(out, r.Shard, r.Sagas, r.At), printSchedules(out, r.Schedules.Summary, r.Schedules.Paused, r.At))
}

// lastingHold is the age from which an open append is worth ending. The problem of a held log has the same limit.
const lastingHold = 30 * time.Second

// describeHolder gives a remedy only for a lasting transaction. A young one is usually a command that is about to commit.
func describeHolder(b postgres.Blocker) string {
	if b.Age >= lastingHold {
		return b.String()
	}
	holder := fmt.Sprintf("process %d (%q, %s)", b.PID, b.Application, b.State)
	if b.PID == 0 {
		holder = fmt.Sprintf("prepared transaction %q", b.Prepared)
	}
	return fmt.Sprintf("%s for %s; every append holds the head until it commits", holder, b.Age.Round(time.Millisecond))
}
