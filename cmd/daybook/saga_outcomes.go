package main

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/saga/admin"
)

// printEndedSagas prints a list in which all instances have ended.
func printEndedSagas(out io.Writer, instances []admin.Summary) error {
	w := newTable(out, "KEY", "RUN", "STATE", "OUTCOME", "STEP", "ENDED", "TOOK", "CAUSE")
	for _, i := range instances {
		printf(w, "%s\t%d\t%s\t%s\t%s\t%s\t%s\t%s\n", sanitize(i.Key, 80), i.Run, i.State, i.Outcome, sanitize(orDash(i.OutcomeStep), 60),
			i.EndedAt.UTC().Format(time.RFC3339), formatAge(i.StartedAt, i.EndedAt), sanitize(orDash(i.Cause.String()), 200))
	}
	return w.Flush()
}

// printSagaOutcomes prints the status command's table of the instances that have recently ended.
func printSagaOutcomes(out io.Writer, shard string, sagas []overview.Saga) error {
	sagas = slices.DeleteFunc(slices.Clone(sagas), func(s overview.Saga) bool { return s.Ended.Total() == 0 })
	columns := []string{"SAGA", "ENDED", "COMPLETED", "REFUSAL", "FAULT", "CANCELLED", "UNKNOWN", "STEPS OF THE FAULTS"}
	faults := false
	err := printSection(out, sagas, columns, func(w io.Writer, s overview.Saga) {
		e := s.Ended
		faults = faults || e.Fault > 0
		span := fmt.Sprintf("%d in %s", e.Total(), overview.Span(overview.EndedWindow))
		if e.Capped {
			span = fmt.Sprintf("latest %d", e.Total())
		}
		steps := mapSlice(e.FaultSteps, func(f overview.StepCount) string { return fmt.Sprintf("%s (%d)", f.Step, f.Count) })
		printf(w, "%s\t%s\t%d\t%d\t%d\t%d\t%d\t%s\n", sanitize(s.Saga, 60), span, e.Completed, e.Refusal, e.Fault, e.Cancelled, e.Unknown,
			sanitize(orDash(strings.Join(steps, ", ")), 100))
	})
	if err != nil || !faults {
		return err
	}
	return printf(out, "\nfaults have ended some instances: see %s\n", overview.OnShard(shard, "daybook saga list SAGA --outcome fault"))
}
