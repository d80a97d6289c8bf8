package saga

import (
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/saga/flow"
)

// binding adapts the steps of a [Child] to one of its items. A bound step has its stored name, and its functions take
// and return the state of the instance. The rest of the machine then treats it like any other step.
type binding struct {
	part   *partPlan
	key    string
	suffix string // of stored names
}

func (b binding) get(state any) any {
	part, _ := b.part.get(state, b.key) // a reaction fails if the part is missing; see checkParts
	return part
}

func (b binding) set(state, part any) any { return b.part.with(state, b.key, part) }

func bindReader[R any](b binding, read func(any) R) func(any) R {
	if read == nil {
		return nil
	}
	return func(state any) R { return read(b.get(state)) }
}

func (b binding) entry(e entryPlan) *entryPlan {
	e.name += b.suffix
	e.cond = bindReader(b, e.cond)
	return &e
}

func (b binding) step(s stepPlan) *stepPlan {
	bound := s
	bound.name += b.suffix
	if s.group != "" {
		bound.group += b.suffix
	}
	bound.cond = bindReader(b, s.cond)
	bound.items = bindReader(b, s.items)
	bound.deadlineAt = bindReader(b, s.deadlineAt)
	bound.send = b.command(s.send)
	bound.undo = b.command(s.undo)
	if s.onRefusal != nil {
		bound.onRefusal = func(state any, item, code string) any { return b.set(state, s.onRefusal(b.get(state), item, code)) }
	}
	if s.onDeadline != nil {
		bound.onDeadline = func(state any) any { return b.set(state, s.onDeadline(b.get(state))) }
	}
	bound.answers = make(map[string]answerPlan, len(s.answers))
	for eventType, a := range s.answers {
		bound.answers[eventType] = b.answer(a)
	}
	return &bound
}

func (b binding) answer(a answerPlan) answerPlan {
	bound := a
	bound.fold = func(state, payload any, e *eventstore.RecordedEvent) (any, error) {
		part, err := a.fold(b.get(state), payload, e)
		return b.set(state, part), err
	}
	return bound
}

func (b binding) command(c commandPlan) commandPlan {
	bound := c
	bound.until = bindReader(b, c.until)
	if c.build != nil {
		bound.build = func(state any, path string) (string, any) {
			_, item := flow.SplitItem(path)
			return c.build(b.get(state), item)
		}
	}
	if c.fold != nil {
		bound.fold = func(state any, item string, result any) any { return b.set(state, c.fold(b.get(state), item, result)) }
	}
	if c.call != nil { // with all parts in each call, the stored bytes would grow with the square of the number of children
		bound.narrow = func(state any) any { return b.part.alone(state, b.key) }
	}
	return bound
}
