package saga

import (
	"fmt"

	"github.com/daybook-go/daybook/internal/saga/flow"
)

// maxStoredSteps limits the progress of an instance with a [Child], because each reaction reads and writes all of it.
const maxStoredSteps = 1000

// checkSize describes, with its remedy, why the items of a step would make the instance too large. It returns "" if they
// fit.
//
// A Child counts the whole process, so that the instance is stuck before any child has an effect. A list inside a child is
// counted again when it starts, because the child's earlier steps may have made it longer.
func (t *transition) checkSize(step *stepPlan, items []string) string {
	size := len(t.i.Steps) + len(items)
	switch {
	case step.child != nil:
		size = max(size, t.countSteps(t.m.root))
	case t.seq.part == nil:
		return ""
	}
	if size <= maxStoredSteps {
		return ""
	}
	return fmt.Sprintf("with the %d items that Each returned, the instance would have %d stored steps, more than %d: "+
		"limit the list where it enters the system, let a step or item stand for several, or give each item a saga instance of its own",
		len(items), size, maxStoredSteps)
}

// countSteps returns how many stored steps a sequence has once it is done, as far as the present state tells.
func (t *transition) countSteps(q *sequence) (count int) {
	for _, entry := range q.entries {
		if entry.group {
			count++
		}
		if entry.group && !t.willRun(entry.name, entry.cond) {
			continue
		}
		for _, step := range entry.steps {
			count++
			if (step.child != nil || step.kind == flow.KindEach) && t.willRun(step.name, step.cond) {
				count += t.countInside(q, step)
			}
		}
	}
	return count
}

// countInside is countSteps for the items or steps of a step of q.
func (t *transition) countInside(q *sequence, step *stepPlan) int {
	if step.kind != flow.KindEach {
		return t.countSteps(q.childOf(step))
	}
	items := t.previewItems(step)
	count := len(items)
	for n := 0; step.child != nil && n < min(len(items), MaxItems); n++ {
		if child := step.forItem(flow.EscapeKey(items[n])); child.item != "" && t.hasPart(child) {
			count += t.countSteps(q.childOf(child))
		}
	}
	return count
}

// willRun reports whether a step has started, or would now.
func (t *transition) willRun(name string, cond func(any) bool) (runs bool) {
	if cond == nil {
		return true
	}
	if s := t.i.Step(name); s != nil {
		return s.State != flow.Skipped
	}
	_ = catchPanic(func() error { // as in previewItems
		runs = cond(t.i.Data)
		return nil
	})
	return runs
}
