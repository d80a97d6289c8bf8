package saga_test

import (
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/saga"
)

func TestUnsafeBasketDefinitionsAreRefused(t *testing.T) {
	t.Parallel()
	type process = saga.Process[basket]
	send, sendEach := saga.Send(basket.command), saga.SendEach(basket.line)
	for want, change := range map[string]func(*process){
		"Do does not get the item":        func(p *process) { p.Steps[reserveStep].Do = send },
		"Undo does not get the item":      func(p *process) { p.Steps[reserveStep].Undo = send },
		"a SendEach and no Each":          func(p *process) { p.Steps[chargeStep].Undo = sendEach },
		"SendEach needs a step with Each": func(p *process) { p.Completed = sendEach },
		"OnItemRefusal and no Each":       func(p *process) { p.Steps[chargeStep].OnItemRefusal = basket.soldOut },
		"they cannot be the pivot":        func(p *process) { p.Steps[reserveStep].Pivot = true },
		"OnKey cannot tell which item":    func(p *process) { p.Steps[reserveStep].Succeeded = byBasket[lineReserved]() },
		"its items are a group": func(p *process) {
			p.Steps[reserveStep] = basketStep{Name: "all", Together: []basketStep{p.Steps[reserveStep]}}
		},
		"a Wait and has no Deadline":          func(p *process) { p.Steps[reviewStep].Deadline = 0 },
		"a Wait and has no Succeeded":         func(p *process) { p.Steps[reviewStep].Succeeded = nil },
		"no command whose events On":          func(p *process) { p.Steps[reviewStep].Succeeded = basketAnswers{saga.On(countFold[basketApproved])} },
		"no command that could fail":          func(p *process) { p.Steps[reviewStep].Retry.Attempts = 3 },
		"neither Undo nor NothingToUndo":      func(p *process) { p.Steps[reviewStep].NothingToUndo = "" },
		"only a Wait can take":                func(p *process) { p.Steps[chargeStep].Earlier = saga.CountEarlier },
		"add Earlier: saga.CountEarlier":      func(p *process) { p.Steps[reviewStep].Earlier = 0 },
		"field Earlier is 7":                  func(p *process) { p.Steps[chargeStep].Earlier = 7 },
		"can only be the Do":                  func(p *process) { p.Steps[chargeStep].Undo = saga.Wait[basket]() },
		"OnDeadline and no Deadline":          func(p *process) { p.Steps[chargeStep].OnDeadline = func(b basket) basket { return b } },
		"Until has no function":               func(p *process) { p.Steps[graceStep].Do = saga.Until[basket](nil) },
		"a step with Until may set only":      func(p *process) { p.Steps[graceStep].Deadline = time.Hour },
		"CancelOn is empty":                   func(p *process) { p.CancelOn = nil },
		"only if the saga's own command":      func(p *process) { p.CancelOn = basketAnswers{saga.On(countFold[basketWithdrawn])} },
		`also answers step "review"`:          func(p *process) { p.CancelOn = byBasket[basketRejected]() },
		"also starts the saga":                func(p *process) { p.CancelOn = byBasket[basketPlaced]() },
		"may still arrive after the deadline": func(p *process) { p.Steps[reviewStep].Pivot, p.Steps[reviewStep].NothingToUndo = true, "" },
	} {
		p := basketProcess()
		change(&p)
		def := saga.Define(p)
		if err := def.Validate(); err == nil || !strings.Contains(err.Error(), want) || def.Diagram() == "" {
			t.Errorf("got %v, want %q and a diagram", err, want)
		}
	}
}

func TestDiagramOfABasket(t *testing.T) {
	t.Parallel()
	got := saga.Define(basketProcess()).Diagram()
	for _, want := range []string{
		`s1["reserve<br/>basketCommand for each item"]`, `s1 -->|"carried out, for all items"| s2`, `s1 -.->|"refused"| u1`,
		`s2["review<br/>waits up to 48h0m0s<br/>if its condition holds"]`, `s2 -.->|"no outcome within 48h0m0s"| u1`,
		`s4["grace<br/>pauses until a time"]`, `cancel -.->|"before ship is done<br/>undoes what has started"| u3`,
		`cancel -.->|"afterwards"| late(["too late<br/>basketCommand"])`,
	} {
		if !strings.Contains(got, want) {
			t.Errorf("the diagram lacks %s:\n%s", want, got)
		}
	}
}
