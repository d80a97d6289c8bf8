package runtime

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/inlining"
	"github.com/daybook-go/daybook/internal/worker/staging"
)

// foldInline applies the events of the steps to the inline views. A step that a view refuses is invalid, and gets its
// error from a dispatcher.
func (a *stepAppend) foldInline(ctx context.Context, tx pgx.Tx) error {
	var all staging.Unfolded
	for _, result := range a.results.Rounds {
		all.Add(result.Unfolded.Demand, result.Unfolded.Events)
	}
	if !all.Demand.Any() {
		return nil
	}
	steps, appends := a.splitBySteps(all.Events)
	err := a.t.safely(func() error {
		rows, err := a.t.local.Fold(ctx, tx, all.Demand, appends)
		a.t.localShare = max(a.t.localShare, float64(rows)/inlining.MaxRows)
		return err
	})
	if refusal, ok := errors.AsType[*inlining.Refusal](err); ok {
		for _, i := range refusal.Appends {
			a.invalid[steps[i]] = true
		}
	} else if overflow, ok := errors.AsType[*inlining.Overflow](err); ok {
		for _, s := range steps[overflow.Fit:] {
			a.invalid[s] = true
		}
	}
	if err != nil && len(a.invalid) == 0 {
		return errUnfolded
	}
	return nil
}

// errUnfolded is logged in place of a view's error, which may quote a payload.
var errUnfolded = errors.New("an inline view has failed, or its rows are locked")

// splitBySteps divides events among their steps. One write can have the events of several steps, and a view must judge
// each step by itself.
func (a *stepAppend) splitBySteps(events []eventstore.RecordedEvent) (steps []*localStep, appends [][]eventstore.RecordedEvent) {
	owners := a.owners()
	for len(events) > 0 {
		s := owners[events[0].ID]
		n := s.countEvents()
		steps = append(steps, s)
		appends = append(appends, events[:n])
		events = events[n:]
	}
	return steps, appends
}
