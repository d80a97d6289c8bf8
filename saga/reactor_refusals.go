package saga

import (
	"fmt"

	"github.com/daybook-go/daybook/internal/saga/flow"
)

// refusalMeaning says what becomes of a reactor's refused command. The zero value holds it too.
type refusalMeaning int

const (
	holdRefusals refusalMeaning = iota + 1
	ignoreRefusals
)

// IgnoreRefusals declares that a refusal of the trigger's commands is a normal result, and no dead letter:
//
//	saga.When(remind).IgnoreRefusals()
func (t Trigger) IgnoreRefusals() Trigger {
	t.refusals = ignoreRefusals
	return t
}

// HoldRefusals declares the default of a reactor: a refused command becomes a dead letter. App.Migrate asks for this or for
// [Trigger.IgnoreRefusals] if release 0.7, which ignored refusals, has installed the reactor.
func (t Trigger) HoldRefusals() Trigger {
	t.refusals = holdRefusals
	return t
}

// IgnoreRefusals is [Trigger.IgnoreRefusals] for a definition of [CallOn].
func IgnoreRefusals(callOn Definition) Definition { return withRefusals(callOn, ignoreRefusals) }

// HoldRefusals is [Trigger.HoldRefusals] for a definition of [CallOn].
func HoldRefusals(callOn Definition) Definition { return withRefusals(callOn, holdRefusals) }

func withRefusals(d Definition, meaning refusalMeaning) Definition {
	if d == nil {
		return nil // reported by App.Migrate
	}
	parts, err := flow.PartsOf(d)
	if err == nil && (parts.Reactor == nil || len(parts.Calls) == 0) {
		err = &DefinitionError{
			Saga: d.Name(), Version: d.Version(), Reason: "saga.IgnoreRefusals and saga.HoldRefusals take only a definition of CallOn",
			Remedy: "call the method of that name on each trigger of a reactor, as in saga.When(f).IgnoreRefusals()",
		}
	}
	parts.IgnoresRefusals, parts.Questions = meaning == ignoreRefusals, nil
	return &definition{name: d.Name(), version: d.Version(), Parts: parts, Err: err, diagram: d.Diagram}
}

// askOfRefusals adds the question for the nth trigger of a reactor, counted from 0, unless that has declared its meaning.
func (c *validator) askOfRefusals(n int, t Trigger, eventType string) {
	if t.refusals == 0 {
		c.asked = append(c.asked, flow.Question{
			Case:   fmt.Sprintf("a refused command of trigger %d, for %q, was ignored, and would now become a dead letter", n+1, eventType),
			Remedy: "add .IgnoreRefusals() to the trigger if refusals are normal, as in saga.When(f).IgnoreRefusals(), or else .HoldRefusals()",
		})
	}
}

// callOnQuestion is the question for a [CallOn] that has not declared the meaning of a refusal.
var callOnQuestion = flow.Question{
	Case:   "a refusal of its function was ignored, and would now become a dead letter",
	Remedy: "write saga.IgnoreRefusals(saga.CallOn(...)) if refusals are normal, or else saga.HoldRefusals(saga.CallOn(...))",
}
