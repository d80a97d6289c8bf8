package saga_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga"
)

// When the dispatcher has given up on the pivot, a late answer resolves its unknown outcome. A refusal leads to
// compensation, a failure to compensation or a retry, and a success to the steps after the pivot.
func TestModelLateAnswerResolvesPivot(t *testing.T) {
	t.Parallel()
	found := map[string]int{}
	for n, left := 0, testscale.N(300); left > 0 || len(found) < 3; n++ {
		if n == 200_000 {
			t.Fatalf("too few cases, or none for one of the three answers: %v", found)
		}
		w := &model{
			rand: rand.New(rand.NewPCG(uint64(n), 11)), timers: map[string]bool{}, sent: map[uuid.UUID]flow.Command{},
			outcome: map[uuid.UUID]flow.ReplyState{}, effective: map[uuid.UUID]bool{}, tombstones: map[uuid.UUID]bool{}, closed: map[uuid.UUID]bool{},
			steps: map[string]saga.Step[modelState]{}, undoneForRetry: map[string]bool{}, undoes: map[string]uuid.UUID{},
		}
		parts, err := flow.PartsOf(w.process())
		if err != nil {
			t.Fatalf("seed %d: %v", n, err)
		}
		w.m = parts.Machine
		if pivot := w.steps[w.pivot]; len(pivot.Refused) == 0 || w.undoable(pivot) {
			continue
		}
		if err := w.run(); err != nil {
			t.Fatalf("seed %d: %v\n%s", n, err, strings.Join(w.lines, "\n"))
		}
		s := w.i.Step(w.pivot)
		if s == nil || s.State != flow.Refused || w.i.State != flow.Running {
			continue
		}
		left--
		answer := []any{modelRefused{}, modelBusy{}, modelDone{}}[w.rand.IntN(3)]
		if fault := w.answerGivenUpPivot(s, answer); fault != nil {
			t.Fatalf("seed %d, %T: %v\n%s", n, answer, fault, strings.Join(w.lines, "\n"))
		}
		found[fmt.Sprintf("%T", answer)]++
	}
}

// answerGivenUpPivot delivers the answer, and runs the model to its end.
func (w *model) answerGivenUpPivot(s *flow.Step, answer any) error {
	in := w.event(answer)
	in.Origin = flow.Origin{ID: flow.CommandID(w.i.Ref, s.Name, flow.Do, s.Intent), Step: s.Name, Direction: flow.Do, Intent: s.Intent}
	if _, done := answer.(modelDone); done {
		w.effective[in.Origin.ID] = true // an external effect
	}
	attempts := s.Attempts
	w.log("event %T of %s %d, which was given up", answer, s.Name, s.Intent)
	if err := w.react(in); err != nil {
		return err
	}
	s = w.i.Step(w.pivot)
	switch answer.(type) {
	case modelRefused:
		if w.i.State == flow.Running {
			return fmt.Errorf("the saga is still running after a refusal")
		}
	case modelBusy:
		if s.Attempts != attempts+1 || w.i.Stuck.Step == w.pivot {
			return fmt.Errorf("the failure was not counted, or the pivot is still stuck: %+v", w.i.Stuck)
		}
	default:
		if s.State != flow.Done {
			return fmt.Errorf("the pivot is %s, want done", s.State)
		}
	}
	for range 5_000 {
		var err error
		switch {
		case len(w.queue) > 0:
			err = w.deliver()
		case len(w.timers) > 0:
			err = w.fire()
		default:
			return w.checkEnd()
		}
		if err != nil {
			return err
		}
	}
	return fmt.Errorf("the saga does not terminate")
}
