package shapecheck

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/daybook-go/daybook/internal/base/finding"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// process is the machine of a saga.Process.
type process interface {
	StepNames() []string
	HasKindOf(flow.Step) bool
	ChangedOptional(extra map[string]string) string
	ChangedNesting(extra map[string]string) bool
}

// ChangedSagas reports the definitions that differ from those with which a sample of their unfinished instances began.
func ChangedSagas(ctx context.Context, db pgsql.DB, schema string, all []flow.Parts) (found []finding.Finding, _ error) {
	for _, parts := range all {
		m := parts.Machine
		if m == nil || m.Kind() == "after" { // only the instances of processes and flows have versions
			continue
		}
		former, err := FormerSagaTypes(ctx, db, schema, m.Name())
		if err != nil {
			return found, err
		}
		routes := flow.NewRouteCheck(parts, all, former)
		var steps, calls, events string // describe a change of each
		err = LiveProgress(ctx, db, schema, m.Name(), m.Version(), func(state flow.State, progress flow.Progress) {
			i := &flow.Instance{State: state, Steps: progress.Steps, Extra: progress.Extra}
			if p, ok := m.(process); ok {
				steps = cmp.Or(steps, changedSteps(p, parts.Calls, progress))
			} else if m.Mismatch(i) != nil {
				calls = "await a call or undo that it no longer declares, or a command that is now a call"
			}
			events = cmp.Or(events, routes.Change(i))
		})
		switch {
		case err != nil:
			return found, err
		case steps != "":
			found = append(found, changeFinding(m, "steps", steps))
		case calls != "":
			found = append(found, changeFinding(m, "calls", calls))
		case events != "":
			f := changeFinding(m, "events", events)
			f.Guess = true // the sender of the event may have changed too
			f.Suspicion = true
			found = append(found, f)
		}
	}
	return found, nil
}

// changedSteps describes steps that were added, removed, renamed, reordered or changed in kind, or returns "".
func changedSteps(p process, calls []flow.Call, progress flow.Progress) string {
	if len(progress.Plan) > 0 && !slices.Equal(progress.Plan, p.StepNames()) {
		return fmt.Sprintf("began with the steps %q, but it now has %q", progress.Plan, p.StepNames())
	}
	if p.ChangedNesting(progress.Extra) {
		return "began before steps were moved into or out of a child"
	}
	if step := p.ChangedOptional(progress.Extra); step != "" {
		return fmt.Sprintf("began before the field Optional of step %q was changed", step)
	}
	for _, s := range progress.Steps {
		name, _ := flow.SplitItem(s.Name)
		isCall := slices.ContainsFunc(calls, func(c flow.Call) bool { return c.Step == name && c.Field == "Do" })
		switch {
		case s.State != flow.Skipped && !p.HasKindOf(s):
			return fmt.Sprintf("began step %q before its use of Each, Wait or Until was changed", name)
		case s.Intent > 0 && !flow.IsFinalStep(name) && s.Call != isCall:
			return fmt.Sprintf("began step %q before it was changed between Send and Call", name)
		}
	}
	return ""
}

func changeFinding(m flow.Machine, what, change string) finding.Finding {
	return finding.Finding{
		Code: "saga-steps-changed", Subject: m.Name(), AfterRollback: true,
		Cause:  fmt.Sprintf("unfinished instances of saga %q version %d %s", m.Name(), m.Version(), change),
		Remedy: "restore the " + what + " of this version, and make the change under a higher Version",
	}
}
