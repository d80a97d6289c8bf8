package admin

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

// addChildren inserts a running instance whose optional step "seller" has children with the steps "reserve" and "label".
func (w *fixture) addChildren(extra map[string]string, steps ...flow.Step) {
	w.t.Helper()
	extra[flow.NestingExtra] = "seller:reserve seller:label"
	extra[flow.OptionalExtra] = "seller"
	steps = slices.Insert(steps, 0, flow.Step{Name: "seller", Kind: flow.KindEach, State: flow.Waiting})
	progress, err := json.Marshal(flow.Progress{Steps: steps, Extra: extra, Plan: []string{"seller", "reserve", "label", "charge"}})
	livetest.Check(w.t, err)
	w.addInstance(flow.Running)
	w.set("progress = $1", progress)
}

func child(name string, state flow.StepState) flow.Step {
	return flow.Step{Name: name, Kind: flow.KindChild, State: state}
}

func TestStepsKnowTheirPlace(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.addChildren(map[string]string{}, child("seller:a%3Ab", flow.Waiting),
		flow.Step{Name: "reserve:a%3Ab", Kind: flow.KindEach, State: flow.Waiting}, waiting("reserve:a%3Ab:x:y", noon))
	e := w.explain(noon)
	var got []string
	for _, s := range e.Now {
		got = append(got, fmt.Sprintf("parent %q, of %q, item %q, order %q", s.Parent, s.Of, s.Item, e.ChildOrder[s.Name]))
	}
	want := []string{
		`parent "", of "", item "", order []`,
		`parent "seller", of "seller", item "a:b", order ["reserve:a%3Ab" "label:a%3Ab"]`,
		`parent "seller:a%3Ab", of "", item "", order []`,
		`parent "reserve:a%3Ab", of "reserve:a%3Ab", item "x:y", order []`,
	}
	if !slices.Equal(got, want) {
		t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
	if !slices.Equal(e.Order, []string{"seller", "charge"}) || !slices.Equal(e.ToCome, []string{"label", "charge"}) || e.Awaits != "the result of reserve (1 item)" {
		t.Errorf("got Order %q, ToCome %q and Awaits %q", e.Order, e.ToCome, e.Awaits)
	}
}

// The instance runs while one of its children compensates.
func TestStepOfAStoppedChildIsNotAwaited(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	now := noon.Add(2 * time.Hour)
	stopped := waiting("label:acme", noon)
	stopped.Attempts = 2
	w.addChildren(map[string]string{}, child("seller:acme", flow.Undoing), stopped, child("seller:bolt", flow.Waiting), waiting("label:bolt", noon))
	for _, step := range []string{"label:acme", "label:bolt"} {
		id := w.send(step, flow.Do, "Label", "carrier", noon)
		w.storeResult(id, "done", "", "", noon)
		w.receiveResult(id, noon)
	}
	w.addIdleWorkers(now)
	e := w.explain(now)
	if len(e.Problems) != 1 || e.Problems[0].Step != "label:bolt" || strings.Contains(e.Sentence, "acme") {
		t.Fatalf("got the problems %+v: %s", e.Problems, e)
	}
	if remedy := e.Problems[0].Remedy; !strings.Contains(remedy, "its child is undone and left out") {
		t.Errorf("got the remedy %q", remedy)
	}
}

func TestAStepCanBeRefusedUntilThePivotOfItsChild(t *testing.T) {
	t.Parallel()
	for nesting, want := range map[string]bool{"seller:reserve seller:label!": true, "seller:reserve! seller:label": false} {
		extra := map[string]string{flow.NestingExtra: nesting, flow.OptionalExtra: "seller"}
		steps := []flow.Step{child("seller:acme", flow.Waiting), {Name: "reserve:acme", State: flow.Done}, waiting("label:acme", noon)}
		r := &inspection{progress: flow.Progress{Steps: steps, Extra: extra}, nesting: flow.NestingOf(extra)}
		if got := r.canRefuseInChild("label:acme"); got != want {
			t.Errorf("%s: got %t, want %t", nesting, got, want)
		}
	}
}
