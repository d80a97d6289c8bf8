package viewcheck

import (
	"context"
	"slices"
	"time"

	"github.com/daybook-go/daybook/internal/base/finding"
)

const (
	// admissionTime limits all audits of [Admit] together. They take turns, so that a long one leaves time for the others.
	admissionTime = 5 * time.Second
	admissionTurn = 100 * time.Millisecond
)

// Verdict is the result of [Admit] for one view or window. It is zero if the audit has not finished.
type Verdict struct {
	// Difference is nil unless sampled rows differ, for another reason than the order of their events.
	Difference *finding.Finding
	// Unchanged lists the event types of a view for which a sampled row has an event, if no row differs.
	Unchanged []string
}

// Admit audits the subjects with code that has not run yet, and returns a verdict for each.
func Admit(ctx context.Context, log Log, subjects []Subject) []Verdict {
	ctx, cancel := context.WithTimeout(ctx, admissionTime)
	defer cancel()
	log.turn = admissionTurn
	audits, ended := make([]audit, len(subjects)), make([]bool, len(subjects))
	for slices.Contains(ended, false) && ctx.Err() == nil {
		for i, s := range subjects {
			ended[i] = ended[i] || s.NewSample == nil || audits[i].run(ctx, log, s) != nil || audits[i].replay == nil
		}
	}
	verdicts := make([]Verdict, len(subjects))
	for i, s := range subjects {
		if a := &audits[i]; a.different > 0 {
			verdicts[i].Difference = new(a.finding(s))
		} else if a.reordered == 0 && s.NewWorker != nil {
			verdicts[i].Unchanged = a.sampled
		}
	}
	return verdicts
}
