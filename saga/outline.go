package saga

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/daybook-go/daybook/internal/saga/flow"
)

func (m *baseMachine) outline(steps []flow.OutlineStep) flow.Outline {
	return flow.Outline{Saga: m.name, Version: m.version, Kind: m.kind, StartsOn: slices.Sorted(maps.Keys(m.starts)), Steps: steps}
}

func (m *processMachine) outlineSteps() []flow.OutlineStep {
	steps := m.root.outlineSteps(0)
	if m.completed.isSet() {
		steps = append(steps, flow.OutlineStep{Name: "finish", Do: m.completed.name})
	}
	return steps
}

func (q *sequence) outlineSteps(depth int) (steps []flow.OutlineStep) {
	for _, e := range q.entries {
		for n, s := range e.steps {
			step := flow.OutlineStep{Name: s.name, Do: s.actionLabel(s.send), Parallel: n > 0, Depth: depth, Pivot: s.pivot, Notes: s.outlineNotes(e)}
			if s.kind == flow.KindWait {
				step.Do = "wait"
			}
			if s.undo.isSet() {
				step.Undo = s.actionLabel(s.undo)
			}
			steps = append(steps, step)
			if s.child != nil {
				steps = append(steps, s.child.outlineSteps(depth+1)...)
			}
		}
	}
	return steps
}

func (s *stepPlan) outlineNotes(e *entryPlan) (notes []string) {
	if s.cond != nil || e.cond != nil {
		notes = append(notes, "if its condition holds")
	}
	if s.optional {
		notes = append(notes, "optional")
	}
	if answers := answerNames(s, succeeded); answers != "" {
		notes = append(notes, "awaits "+answers)
	}
	if s.deadlineAt != nil {
		notes = append(notes, "deadline from the state")
	} else if s.deadline > 0 {
		notes = append(notes, "deadline "+shortDuration(s.deadline))
	}
	if s.retry.Forever {
		notes = append(notes, s.attemptsLabel())
	} else if s.retry.Attempts > 1 {
		notes = append(notes, "up to "+s.attemptsLabel())
	}
	return notes
}

func (m *flowMachine) outlineSteps() (steps []flow.OutlineStep) {
	for _, name := range slices.Sorted(maps.Keys(m.calls)) {
		step := flow.OutlineStep{Name: name, Do: callName}
		if m.calls[name].undo != nil {
			step.Undo = callName
		}
		steps = append(steps, step)
	}
	for _, name := range slices.Sorted(maps.Keys(m.timers)) {
		steps = append(steps, flow.OutlineStep{Name: name, Do: "timer"})
	}
	events := slices.AppendSeq(slices.Collect(maps.Keys(m.byCause)), maps.Keys(m.byKey))
	slices.Sort(events)
	for _, name := range slices.Compact(events) {
		steps = append(steps, flow.OutlineStep{Name: name, Do: "event"})
	}
	return steps
}

func (m *afterMachine) outlineSteps() []flow.OutlineStep {
	wait := flow.OutlineStep{Name: "wait", Do: shortDuration(m.delay)}
	if m.from != nil {
		wait.Notes = append(wait.Notes, afterEventTime)
	}
	for _, eventType := range slices.Sorted(maps.Keys(m.keys)) {
		wait.Notes = append(wait.Notes, "cancelled by "+eventType)
	}
	send := flow.OutlineStep{Name: sendStep}
	if m.when.payload != nil {
		send.Do = m.when.payload.Name()
	}
	return []flow.OutlineStep{wait, send}
}

// shortDuration writes 1h0m0s as 1h.
func shortDuration(d time.Duration) string {
	return strings.NewReplacer("h0m0s", "h", "m0s", "m").Replace(d.String())
}
