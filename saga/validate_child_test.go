package saga_test

import (
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/saga"
)

func TestInvalidChildren(t *testing.T) {
	t.Parallel()
	inside := func(change func(partSteps)) func(*marketProcess) {
		return func(p *marketProcess) {
			steps := marketFulfilment()
			change(steps)
			p.Steps[0].Do = saga.Child(marketParts, steps)
		}
	}
	var elsewhere map[string]marketPart
	outside := func(*marketOrder) *map[string]marketPart { return &elsewhere }
	byOrder := []saga.Answer[marketPart]{saga.OnKey(saga.KeyOf(func(saga.Event[marketAccepted]) string { return "1" }), keepState[marketPart, marketAccepted])}
	byItem := []saga.Answer[marketOrder]{saga.OnKey(declinedBy, keepState[marketOrder, marketDeclined])}
	endless := marketSteps{{Name: "again"}}
	endless[0].Steps = endless
	for want, change := range map[string]func(*marketProcess){
		`"seller/label": the step is before the pivot and has neither Undo`: inside(func(s partSteps) { s[2].Undo = saga.Command[marketPart]{} }),
		`"seller/label": field Pivot: only an optional child`:               inside(func(s partSteps) { s[2].Pivot = true }),
		`"charge": field Name: "charge" is used twice`:                      inside(func(s partSteps) { s[2].Name = "charge" }),
		`"seller/accept": field Succeeded: KeyOf cannot tell which child`:   inside(func(s partSteps) { s[1].Succeeded = byOrder }),
		`"seller/reserve": field Succeeded: a key cannot name both`:         inside(func(s partSteps) { s[0].Succeeded = s[1].Succeeded }),
		`"seller/label/void": field Do is empty`:                            inside(func(s partSteps) { s[2] = saga.Step[marketPart]{Name: "label", Steps: partSteps{{Name: "void"}}} }),
		`"seller/label": field Do: a Child cannot contain a Child`: inside(func(s partSteps) {
			s[2].Do = saga.Child[marketPart, marketPart](nil, nil)
		}),
		`"seller": field Do: the map of Child is not a field`:    func(p *marketProcess) { p.Steps[0].Do = saga.Child(outside, marketFulfilment()) },
		`"seller": field Steps is empty`:                         func(p *marketProcess) { p.Steps[0].Do = saga.Child(marketParts, nil) },
		`"seller": the step has a Child and no Each`:             func(p *marketProcess) { p.Steps[0].Each = nil },
		`"seller": field Deadline: a step with a Child may set`:  func(p *marketProcess) { p.Steps[0].Deadline = time.Hour },
		`"seller": field Optional: later steps would not learn`:  func(p *marketProcess) { p.Steps[0].OnItemRefusal = nil },
		`"seller": field Pivot: a child does not complete`:       func(p *marketProcess) { p.Steps[0].Pivot = true },
		`"charge": field Do: a step with Steps may set only`:     func(p *marketProcess) { p.Steps[1].Steps = marketSteps{marketStep("a")} },
		`"charge": field Undo: Child can only be the Do`:         func(p *marketProcess) { p.Steps[1].Undo = p.Steps[0].Do },
		`"charge": field Succeeded: ItemKeyOf names an item`:     func(p *marketProcess) { p.Steps[1].Succeeded = byItem },
		`field CancelOn: ItemKeyOf names an item`:                func(p *marketProcess) { p.CancelOn = byItem },
		`"again/again": field Name: "again" is used twice`:       func(p *marketProcess) { p.Steps = endless },
		`"late": field DeadlineAt: after the pivot`:              func(p *marketProcess) { p.Steps = append(p.Steps, expiringStep(0)) },
		`"late": the step has both Deadline and DeadlineAt`:      func(p *marketProcess) { p.Steps[0] = expiringStep(time.Hour) },
		`"charge": the step has a Deadline and no Undo, but may`: func(p *marketProcess) { p.Steps[1].DeadlineAt = marketOrder.expiry },
	} {
		def := marketWith(change)
		if err := def.Validate(); err == nil || !strings.Contains(err.Error(), want) || def.Diagram() == "" {
			t.Errorf("got %v, want %s and a diagram", err, want)
		}
	}
}

func expiringStep(deadline time.Duration) saga.Step[marketOrder] {
	step := marketStep("late")
	step.Deadline, step.DeadlineAt = deadline, marketOrder.expiry
	return step
}

func TestTheMapOfAChildIsNotBehindAPointer(t *testing.T) {
	t.Parallel()
	type wrapper struct{ Order *marketOrder }
	allocate := func(w *wrapper) *map[string]marketPart {
		if w.Order == nil {
			w.Order = &marketOrder{}
		}
		return &w.Order.Parts
	}
	for _, parts := range []func(*wrapper) *map[string]marketPart{nil, allocate, func(w *wrapper) *map[string]marketPart { return &w.Order.Parts }} {
		err := saga.Define(saga.Process[wrapper]{Steps: []saga.Step[wrapper]{{Name: "seller", Do: saga.Child(parts, marketFulfilment())}}}).Validate()
		if err == nil || !strings.Contains(err.Error(), "without a pointer on the way") {
			t.Errorf("got %v, want the map to be refused", err)
		}
	}
}

func TestInvalidCountFrom(t *testing.T) {
	t.Parallel()
	release := saga.When(func(e saga.Event[marketPlaced]) (string, marketRelease) { return e.Stream.ID, marketRelease{} })
	for want, from := range map[string]saga.AfterOption{
		"CountFrom has no function": saga.CountFrom[marketPlaced](nil),
		"but the start event is":    saga.CountFrom(func(e saga.Event[marketAccepted]) time.Time { return e.RecordedAt }),
	} {
		if err := saga.After("expire", 0, marketEvents, release, saga.Unless(), from).Validate(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
