package console

import (
	"slices"
	"testing"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/saga/admin"
)

func TestDrawingMarksFailedCompensation(t *testing.T) {
	thrice := admin.AttemptCount{Total: 3, Failed: 3}
	v := newSagaView(admin.Explanation{
		Order:       []string{"seat", "room", "car", "pay", "mail"},
		Done:        []admin.StepInfo{{Name: "seat", State: "done"}},
		Compensated: []admin.StepInfo{{Name: "car", State: "undone"}},
		Other:       []admin.StepInfo{{Name: "room", State: "undo failed", UndoTried: thrice}, {Name: "pay", State: "refused"}},
		Commands:    []admin.CommandInfo{{Step: "room", Direction: "do", Type: "reserve"}, {Step: "room", Direction: "undo", Type: "release"}},
		Problems:    []admin.Problem{{Reason: admin.ReasonCompensationFailed, Step: "room"}},
	})
	want := []drawnStep{
		{Name: "seat", Do: stepBox{State: "done"}},
		{Name: "room", Do: stepBox{State: "compensating", Command: "reserve"}, Undo: stepBox{"stuck", "release", thrice}},
		{Name: "car", Do: stepBox{State: "compensated"}, Undo: stepBox{State: "undone"}},
		{Name: "pay", Do: stepBox{State: "refused"}},
		{Name: "mail", Do: stepBox{State: "not started"}},
	}
	if got := v.Drawing(); !slices.Equal(got, want) {
		t.Errorf("got  %+v\nwant %+v", got, want)
	}
}

func TestDrawingDistinguishesFailureFromRefusal(t *testing.T) {
	steps := newSagaView(admin.Explanation{
		Order: []string{"pay"},
		Other: []admin.StepInfo{{Name: "pay", State: "refused", Text: "failed (attempts_exhausted): 503"}},
	}).Drawing()
	if got := steps[0].Do.State; got != "failed" {
		t.Errorf("the step is %s, want failed", got)
	}
}

func TestRemediesOfferOnlyBlockingDeadLetter(t *testing.T) {
	blocking := uuid.New()
	remedies, _ := newSagaView(admin.Explanation{
		Letters:  []admin.LetterInfo{{ID: uuid.New()}, {ID: blocking}},
		Problems: []admin.Problem{{Reason: admin.ReasonDeadLetter, Letter: blocking}},
	}).buttons()
	if len(remedies) != 1 || remedies[0].URL != "deadletter-redrive?id="+blocking.String() {
		t.Errorf("got remedies %+v, want one redrive of the blocking dead letter", remedies)
	}
}

func TestSagaPageShowsWhatWasLeftOut(t *testing.T) {
	v := newSagaView(admin.Explanation{
		Kind: "process", Order: []string{"reserve", "wrap"},
		Done: []admin.StepInfo{{Name: "reserve", State: "done"}, {Name: "reserve:a", Of: "reserve", Item: "a", State: "done"}},
		Other: []admin.StepInfo{
			{Name: "reserve:b", Of: "reserve", Item: "b", State: "undone", LeftOut: "missed its deadline"},
			{Name: "wrap", State: "refused", LeftOut: "refused"},
		},
	})
	want := []drawnStep{{Name: "reserve", Do: stepBox{State: "done"}, Items: "1 left out, 1 done"}, {Name: "wrap", Do: stepBox{State: "left out"}}}
	if got := v.Drawing(); !slices.Equal(got, want) {
		t.Errorf("got  %+v\nwant %+v", got, want)
	}
	if row := v.ItemTables()[0].Rows[0]; row.State != "left out" || row.Text != "missed its deadline" || len(v.Refusals()) != 2 {
		t.Errorf("got %+v and %+v, want both causes", row, v.Refusals())
	}
}

func TestStuckChildIsNotCountedAsWaiting(t *testing.T) {
	v := newSagaView(admin.Explanation{
		Kind: "process", Order: []string{"seller"},
		Now: []admin.StepInfo{
			{Name: "seller", Kind: "each", State: "waiting"},
			{Name: "seller:acme", Kind: "child", State: "waiting", Parent: "seller", Of: "seller", Item: "acme"},
			{Name: "seller:bolt", Kind: "child", State: "waiting", Parent: "seller", Of: "seller", Item: "bolt"},
			{Name: "label:acme", State: "waiting", Parent: "seller:acme"},
			{Name: "label:bolt", State: "waiting", Parent: "seller:bolt"},
		},
		Problems: []admin.Problem{{Reason: admin.ReasonReplyOverdue, Step: "label:acme"}},
	})
	const want = "1 stuck, 1 waiting"
	if box, tree := v.Drawing()[0].Items, v.Tree(false).Nodes[0].Text; box != want || tree != want || countSteps(v.Now) != 2 {
		t.Errorf("got %q, %q and %d steps in progress, want %q and 2", box, tree, countSteps(v.Now), want)
	}
}

func TestStepWithNothingToUndoIsNotDrawnAsUndone(t *testing.T) {
	v := newSagaView(admin.Explanation{
		Kind: "process", State: "compensated", Status: "compensated", Order: []string{"review"},
		Compensated: []admin.StepInfo{{Name: "review", State: "undone", NothingToUndo: true}},
	})
	want := []drawnStep{{Name: "review", Do: stepBox{State: "nothing to undo"}}}
	if got := v.Drawing(); !slices.Equal(got, want) || v.Headline() != "Not completed: there was nothing to undo" {
		t.Errorf("got %+v under %q", got, v.Headline())
	}
}
