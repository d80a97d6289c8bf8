package sagatest

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/daybook-go/daybook/internal/base/sentinel"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// waitFault is a fault of a step that waits for an event or a time. Its text completes the name of the run.
type waitFault string

const (
	killWaiting waitFault = "waits through a crash"
	answerEarly waitFault = "is answered early"
	answerTwice waitFault = "is answered twice"
	answerLate  waitFault = "is answered after its deadline"
	answerNever waitFault = "is never answered"
)

// The moments of a cancellation that are not crash points.
var (
	atStart  = moment{"at the start", 1}
	afterEnd = moment{"twice after the end", 1}
)

func during(step string) moment { return moment{"during " + step, 1} }

// waitDisturbances lists the faults of the waits that the run without faults reached.
func waitDisturbances(baseline *crashRun) (all []disturbance) {
	for _, step := range baseline.waits {
		faults := []waitFault{killWaiting}
		switch {
		case step.Kind != flow.KindWait || baseline.scenario.Answers[step.Name] == nil:
		case slices.Contains(baseline.scenario.Silent, step.Name):
			faults = append(faults, answerLate)
		default:
			faults = append(faults, answerEarly, answerTwice, answerLate, answerNever)
		}
		for _, fault := range faults {
			all = append(all, disturbance{name: step.Name + " " + string(fault), waitStep: step.Name, waitFault: fault})
		}
	}
	return all
}

// sampledVisits is how many commands of one type get cancellations at less than full size, besides the last. More
// are usually the items of one step.
const sampledVisits = 4

// cancellations lists a cancellation before and after each input of the run without faults.
func cancellations(baseline *crashRun) (all []disturbance) {
	if baseline.scenario.Cancel == nil {
		return nil
	}
	moments := []moment{atStart, afterEnd}
	for _, step := range baseline.waits {
		moments = append(moments, during(step.Name))
	}
	for _, at := range moments {
		all = append(all, disturbance{name: "cancelled " + at.name, cancelAt: at})
	}
	visits := baseline.visits()
	for _, point := range slices.Sorted(slices.Values(baseline.commandPoints)) {
		for visit := 1; visit <= visits[point]; visit++ {
			if visit <= sampledVisits || visit == visits[point] || testscale.Factor() >= 1 {
				all = append(all, disturbance{name: fmt.Sprintf("cancelled at %s, visit %d", point, visit), cancelAt: moment{point, visit}})
			}
		}
	}
	return all
}

// startWithEarlyEvent appends the start event, and then a cancellation or an answer. The manager is not running yet.
func (r *crashRun) startWithEarlyEvent(ctx context.Context) {
	r.t.Helper()
	r.must("start", r.scenario.Start(ctx, r.world))
	if r.fault.cancelAt == atStart {
		r.cancel(ctx)
	} else {
		r.answer(ctx, r.fault.waitStep)
	}
}

// serveWaits plays the outside world until the instance has ended. It ends each Wait and each Until when that step is
// seen waiting.
func (r *crashRun) serveWaits(ctx context.Context) {
	served := map[string]bool{}
	r.poll(ctx, runTimeout, func() bool {
		progress := r.readProgress()
		for _, step := range progress.Steps {
			if step.State != flow.Waiting || step.Kind != flow.KindWait && step.Kind != flow.KindUntil || served[step.Name] {
				continue
			}
			// Skipping a pause must not expire the deadline of a parallel step, nor hide that step's effects.
			if r.awaitsCommand() && (step.Kind == flow.KindUntil || r.fault.waitStep == step.Name) {
				continue
			}
			if r.skipsTime(step) && r.hasActiveSibling(progress) {
				continue
			}
			served[step.Name] = true
			r.waits = append(r.waits, step)
			r.serveWait(ctx, step)
		}
		return r.t.Failed() || r.queryInt("SELECT count(*) FROM daybook.sagas WHERE ended_at IS NOT NULL") > 0
	})
}

// skipsTime reports whether the run ends a wait by advancing the clock.
func (r *crashRun) skipsTime(step flow.Step) bool {
	return step.Kind == flow.KindUntil || slices.Contains(r.scenario.Silent, step.Name) ||
		r.fault.waitStep == step.Name && r.fault.expiresDeadline()
}

// hasActiveSibling reports whether advancing the clock could expire the deadline of a step or undo that is about to end.
// Only a scenario with children or silent waits has to wait for those.
func (r *crashRun) hasActiveSibling(p flow.Progress) bool {
	if p.Extra[flow.NestingExtra] == "" && len(r.scenario.Silent) == 0 {
		return false
	}
	return slices.ContainsFunc(p.Steps, func(s flow.Step) bool {
		answered := s.Kind == flow.KindWait && r.scenario.Answers[s.Name] != nil && !r.skipsTime(s)
		switch s.State {
		case flow.Waiting:
			return answered || s.Intent > 0
		case flow.RetryLater, flow.Undoing, flow.UndoLater:
			return s.Intent+s.UndoIntent > 0
		}
		return false
	})
}

// awaitsCommand reports whether a command has yet to get its result.
func (r *crashRun) awaitsCommand() bool {
	return r.queryInt("SELECT count(*) FROM daybook.saga_commands WHERE replied_at IS NULL AND NOT closed") > 0
}

func (r *crashRun) readProgress() flow.Progress {
	var progress flow.Progress
	var stored []byte
	err := r.world.Pool.QueryRow(context.Background(), "SELECT (SELECT progress FROM daybook.sagas ORDER BY run LIMIT 1)").Scan(&stored)
	if err == nil && stored != nil {
		err = json.Unmarshal(stored, &progress)
	}
	if err != nil {
		r.t.Errorf("sagatest: read the instance's steps: %v", err)
	}
	return progress
}

func (r *crashRun) serveWait(ctx context.Context, step flow.Step) {
	if r.fault.cancelAt == during(step.Name) {
		r.cancel(ctx)
		r.awaitEvents(ctx)
		r.poll(ctx, runTimeout, func() bool { return !r.awaitsCommand() })
	}
	var fault waitFault
	if r.fault.waitStep == step.Name {
		fault = r.fault.waitFault
	}
	if fault == killWaiting {
		r.kill(managerProcess)
	}
	switch {
	case step.Kind == flow.KindUntil:
		r.advanceClock(step.Name + untilTimer)
	case fault == answerEarly:
	case fault == answerTwice:
		r.answerTwice(ctx, step.Name)
	case r.skipsTime(step):
		r.advanceClock(step.Name + deadlineTimer)
		r.poll(ctx, runTimeout, func() bool { return !r.hasTimer(step.Name + deadlineTimer) })
		if r.queryInt(stuckOnceSQL) > 0 { // after the pivot, only the event ends the wait
			r.answer(ctx, step.Name)
		}
	default:
		r.answer(ctx, step.Name)
	}
	r.awaitEvents(ctx)
}

const stuckOnceSQL = `SELECT count(*) FROM daybook.saga_history WHERE kind = 'stuck'`

// answer calls the function that Crashes.Answers has for a step, if any.
func (r *crashRun) answer(ctx context.Context, step string) {
	if answer := r.scenario.Answers[step]; answer != nil {
		r.check(ctx, fmt.Sprintf("Answers[%q]", step), answer(ctx, r.world))
	}
}

// answerTwice answers a step twice, and notes what the second answer adds to the effects before the saga sees it.
func (r *crashRun) answerTwice(ctx context.Context, step string) {
	r.frozen.Lock()
	defer r.frozen.Unlock()
	r.answer(ctx, step)
	before, err := r.effects(ctx)
	r.check(ctx, "read the effects", err)
	r.answer(ctx, step)
	after, err := r.effects(ctx)
	r.check(ctx, "read the effects", err)
	r.secondAnswer = subtract(after, before)
}

// cancel calls Crashes.Cancel.
func (r *crashRun) cancel(ctx context.Context) {
	err := r.scenario.Cancel(ctx, r.world)
	if sentinel.Marked[*sentinel.Refusal](err) {
		return
	}
	r.check(ctx, "Cancel", err)
	r.cancelled.Store(true)
}

// check is like must, but may be called on any goroutine, and while the manager is frozen.
func (r *crashRun) check(ctx context.Context, operation string, err error) {
	if err != nil && ctx.Err() == nil {
		r.t.Errorf("sagatest: %s: %v", operation, err)
	}
}
