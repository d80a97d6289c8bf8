package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/ops/browse"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/saga/admin"
)

// verdictTimeout is how long a saga action without --wait or --no-wait watches for a refusal. Managers look for plans
// once a second by default.
const verdictTimeout = 3 * time.Second

// predictRefusals returns an error for each of the first ten selected instances whose stored state rules the action out.
func (s *settings) predictRefusals(ctx context.Context, db *pgxpool.Pool, p admin.Preview, action, step string) (refusals []error, _ error) {
	for _, i := range p.Examples {
		e, err := admin.Explain(ctx, db, p.Saga, i.Key, admin.InSchema(s.schema), admin.OfRun(i.Run))
		if err != nil {
			return nil, err
		}
		if why := whyRefused(e, !i.PausedAt.IsZero(), action, step); why != "" {
			refusals = append(refusals, fmt.Errorf("%s %q refuses %s: %s; see `%s`", p.Saga, i.Key, action, why, safetext.Command("daybook saga why %s %s", p.Saga, i.Key)))
		}
	}
	return refusals, nil
}

// whyRefused returns the reason why a manager would refuse the action, or "" if only the saga's definition can tell.
func whyRefused(e admin.Explanation, paused bool, action, step string) string {
	steps := slices.Concat(e.Done, e.Now, e.Compensated, e.Other)
	n := slices.IndexFunc(steps, func(s admin.StepInfo) bool { return s.Name == step })
	switch {
	case !e.EndedAt.IsZero() || slices.ContainsFunc(e.Actions, func(a admin.ActionInfo) bool { return a.State == "open" }):
		// the plan leaves the instance out
	case action == "pause" && paused:
		return "it is paused already"
	case action == "resume" && !paused:
		return "it is not paused"
	case action == "pause" || action == "resume":
	case paused:
		return "it is paused: resume it first"
	case action == "skip" && e.Held == 0:
		return "it has no buffered input"
	case action == "cancel" && e.Kind == "process" && e.State != "running":
		return "it is " + e.State + " already"
	case action == "cancel" && e.Kind == "flow" && e.Stuck: // it may end without a ReactCancel
	case action == "cancel" && e.State == "running" && !e.Cancelable:
		return "it has reached its pivot, or its definition cannot cancel it now"
	case step == "" || e.Kind == "after":
	case slices.ContainsFunc(steps, func(s admin.StepInfo) bool { return coversInChild(step, s) }): // those steps decide
	case n < 0 && slices.Contains(stepsAndItems(e, steps), step):
		return fmt.Sprintf("step %q is not in progress", step)
	case n < 0:
		return fmt.Sprintf("it has no step %.200q; %s", step, browse.Nearest("steps", step, stepsAndItems(e, steps)))
	case steps[n].Kind == "each": // its items decide
	case action == "mark" && !slices.Contains([]string{"undoing", "undo later", "undo failed"}, steps[n].State):
		return fmt.Sprintf("step %q is not being compensated", step)
	case e.Kind == "process" && steps[n].State == "done":
		return fmt.Sprintf("step %q is done", step)
	}
	return ""
}

// coversInChild reports whether a name stands for a step of a process with children, other than by being its own name.
func coversInChild(name string, s admin.StepInfo) bool {
	declared, key := flow.SplitItem(s.Name)
	return s.Parent == name || s.Parent != "" && key != "" && declared == name
}

// stepsAndItems returns the names that --step accepts.
func stepsAndItems(e admin.Explanation, steps []admin.StepInfo) []string {
	names := slices.Concat(e.Order, e.ToCome)
	for _, s := range steps {
		if s.Item != "" {
			names = append(names, s.Name)
		}
		for _, name := range e.ChildOrder[s.Name] {
			declared, _ := flow.SplitItem(name)
			names = append(names, name, declared)
		}
	}
	return names
}

// awaitVerdict watches a plan briefly if a manager is running. It fails if an instance has refused by then. Otherwise it
// says whether the action has been applied.
func (s *settings) awaitVerdict(ctx context.Context, db *pgxpool.Pool, plan admin.Plan, key string, timeout time.Duration) (err error) {
	for end := time.Now().Add(timeout); plan.Running() && plan.Waits == "" && time.Now().Before(end) && backoff.Sleep(ctx, 50*time.Millisecond); {
		if plan, err = s.sagaPlans(db).read(context.WithoutCancel(ctx), plan.ID); err != nil {
			return fmt.Errorf("the plan is stored, but its result is unknown: %w", err)
		}
	}
	if plan.Waits != "" {
		printf(s.out, "waiting: %s\n", sanitize(plan.Waits, 200))
	} else {
		printLine(s.out, sagaProgress(plan))
	}
	if plan.Running() {
		printf(s.out, "not applied yet, and an instance may still refuse: follow it with `%s`\n", s.hint(safetext.Command("daybook saga plans %s --wait", plan.ID)))
		if plan.Refused == 0 {
			return nil
		}
	}
	return s.printSagaOutcome(s.out, plan, key)
}
