package admin

import (
	"fmt"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/saga/flow"
)

// There are more items than an explanation lists timers, or searches the outbox for.
func TestItemsWithDeadlinesAreNotOverdue(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	now := noon.Add(2 * time.Hour)
	steps := []flow.Step{{Name: "reserve", Kind: flow.KindEach, State: flow.Waiting}}
	for n := range maxTimers + 1 {
		item := flow.ItemStep("reserve", fmt.Sprintf("sku/%03d", n))
		steps = append(steps, waiting(item, noon))
		w.send(item, flow.Do, "Reserve", "stock", noon)
		w.addTimer(item+"/deadline", "compensates", noon.Add(48*time.Hour))
	}
	w.addInstance(flow.Running, steps...)
	w.addIdleWorkers(now)
	e := w.explain(now)
	if len(e.Problems) > 0 || len(e.Commands) != maxTimers+1 || len(e.Timers) != maxTimers {
		t.Errorf("got %d commands, %d timers and the problems %+v", len(e.Commands), len(e.Timers), e.Problems)
	}
	if where := e.Commands[0].Where; where != flow.WhereOutbox {
		t.Errorf("a command that was not searched for is %q, want %q", where, flow.WhereOutbox)
	}
}

// A process refuses to retry a step once it compensates.
func TestStepThatAwaitsItsUndoIsNotRetrying(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	step := waiting("take-payment", after(5))
	step.Attempts = 2
	w.addInstance(flow.Compensating, step)
	w.addIdleWorkers(after(10))
	if e := w.explain(after(10)); len(e.Problems) > 0 {
		t.Errorf("got the problems %+v", e.Problems)
	}
}
