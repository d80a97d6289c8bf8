package saga_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga"
)

// A step or item that is left out has no effect in the end, and the state learns of it exactly once.
func TestModelWithOptionalSteps(t *testing.T) {
	t.Parallel()
	ends := map[string]int{} // of the runs that have left something out
	for n := range max(testscale.N(5_000), 500) {
		w := newModel(uint64(n), sabotage{})
		w.optional = true
		end, fault := w.play(t)
		if fault != "" {
			t.Fatalf("seed %d: %s", n, fault)
		}
		if w.countLeftOut() > 0 {
			ends[end]++
		}
	}
	for _, end := range []string{"completed", "compensated", "compensation_failed"} {
		if ends[end] == 0 {
			t.Errorf("no run ended as %s: %v", end, ends)
		}
	}
}

var modelItems = []string{"a", "b"}

func (s modelState) refused() modelState {
	s.Refusals++
	return s
}

// varyStep may make a step optional, and may give it items. It adds the step or its items to the model.
func (w *model) varyStep(s saga.Step[modelState]) saga.Step[modelState] {
	s.Optional = !s.Pivot && w.chance(70)
	if s.Optional && len(s.Succeeded) > 0 {
		s.Refused = []saga.Answer[modelState]{saga.On(func(s modelState, _ saga.Event[modelRefused]) modelState { return s.refused() })}
	}
	if inGroup := strings.Contains(s.Name, "-"); s.Pivot || inGroup || s.If != nil || w.chance(50) {
		if s.Optional {
			s.OnRefusal = func(s modelState, _ string) modelState { return s.refused() }
		}
		w.steps[s.Name] = s
		return s
	}
	s.Each = func(modelState) []string { return modelItems }
	s.Do = saga.SendEach(func(s modelState, _ string) (string, modelCommand) { return s.command() })
	if w.undoable(s) {
		s.Undo = s.Do
	}
	if s.Optional {
		s.OnItemRefusal = func(s modelState, _, _ string) modelState { return s.refused() }
	}
	for _, item := range modelItems {
		w.steps[flow.ItemStep(s.Name, item)] = s
		w.afterPivot[flow.ItemStep(s.Name, item)] = w.afterPivot[s.Name]
	}
	return s
}

func (w *model) hasItems(name string) bool { return w.steps[name].Each != nil }

func sameStep(a, b string) bool {
	a, _ = flow.SplitItem(a)
	b, _ = flow.SplitItem(b)
	return a == b
}

func (w *model) leftOut(name string) bool {
	_, ok := flow.LeftOut(w.i.Extra, name)
	return ok
}

func (w *model) countLeftOut() (n int) {
	for name := range w.steps {
		if w.leftOut(name) {
			n++
		}
	}
	return n
}

// checkLeftOut checks what an instance that has ended has left out.
func (w *model) checkLeftOut() error {
	completed := w.i.State == flow.Completed
	for name, step := range w.steps {
		switch s := w.i.Step(name); {
		case !w.leftOut(name):
		case !step.Optional || s.State != flow.Refused && s.State != flow.Undone:
			return fmt.Errorf("%s is left out and %s, and Optional is %v", name, s.State, step.Optional)
		case completed && !w.afterPivot[name] && w.leftOut(step.Name+":a") && w.leftOut(step.Name+":b"):
			return fmt.Errorf("the saga is completed without any item of %s", step.Name)
		}
	}
	if got, want := w.i.Data.(modelState).Refusals, w.countLeftOut(); completed && got != want {
		return fmt.Errorf("the state has learned of %d steps that were left out, want %d", got, want)
	}
	return nil
}
