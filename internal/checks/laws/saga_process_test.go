package laws

import (
	"context"
	"slices"
	"time"

	"github.com/daybook-go/daybook/saga"
)

// sagaBuilder turns the steps of a generated process into those of a definition.
type sagaBuilder struct {
	*sagaApp
	process string
	inChild bool
}

func (a *sagaApp) defineProcess(p sagaProcess) saga.Definition {
	key := saga.KeyOf(func(e saga.Event[sagaOrder]) string { return sagaKeyIf(e.Payload.Process == p.Name, e.Payload.ID) })
	process := saga.Process[sagaOrder]{
		Name: p.Name, Version: 1, Events: sagaEvents,
		Start: saga.StartOnKey(func(e saga.Event[sagaOrder]) sagaOrder { return p.split(e.Payload) }, key),
		Steps: sagaBuilder{sagaApp: a, process: p.Name}.buildSteps(p.Steps),
	}
	if slices.ContainsFunc(p.Orders, func(o sagaOrder) bool { return o.Cancel != "" }) {
		cancelled := saga.KeyOf(func(e saga.Event[sagaCancelled]) string {
			return sagaKeyIf(e.Payload.Process == p.Name, e.Payload.Order)
		})
		process.CancelOn = []saga.Answer[sagaOrder]{saga.OnKey(cancelled, sagaUnchanged[sagaCancelled])}
	}
	if a.program.Planted == sagaDropsStarts {
		process.Start = process.Start.KeepFirst()
	}
	return saga.Define(process)
}

// split gives an order a part for the key of each child. Children with the same key share it.
func (p sagaProcess) split(o sagaOrder) sagaOrder {
	parts := map[string]sagaOrder{}
	sagaVisit(p.Steps, "", func(_ sagaStep, key string) bool {
		if key != "" {
			parts[key] = sagaOrder{ID: o.ID, Fates: o.Fates, Start: o.Start, Key: key}
		}
		return true
	})
	o.Parts = parts
	return o
}

func (o sagaOrder) hear(work string) sagaOrder {
	o.Heard = append(slices.Clone(o.Heard), work)
	return o
}

func (b sagaBuilder) buildSteps(steps []sagaStep) (built []saga.Step[sagaOrder]) {
	for _, s := range steps {
		built = append(built, b.buildStep(s))
	}
	return built
}

func (b sagaBuilder) buildStep(s sagaStep) saga.Step[sagaOrder] {
	step := s.declare()
	switch s.Form {
	case sagaTogether:
		step.Together = b.buildSteps(s.Members)
	case sagaSequence:
		step.Steps = b.buildSteps(s.Members)
	case sagaChildren:
		b.inChild = true
		step.Do = saga.Child(func(o *sagaOrder) *map[string]sagaOrder { return &o.Parts }, b.buildSteps(s.Members))
	case sagaPause:
		step.Do = saga.Until(func(sagaOrder) time.Time { return time.Unix(0, 0) })
	case sagaWait:
		step.Do = saga.Wait[sagaOrder]()
		step.Earlier = saga.CountEarlier
		step.NothingToUndo = "only waits"
	case sagaTransfer:
		step.Do = saga.Wait[sagaOrder]()
		step.Earlier = saga.CountEarlier
		_, step.Undo = b.buildCommands(s)
	default:
		step.Do, step.Undo = b.buildCommands(s)
		step.Retry = saga.Retry{Attempts: 2, Base: time.Millisecond}
	}
	switch s.Form {
	case sagaAnswered:
		step.Succeeded = []saga.Answer[sagaOrder]{saga.On(sagaUnchanged[sagaBooked])}
	case sagaWait, sagaTransfer, sagaReported:
		step.Succeeded, step.Refused = sagaChannels[s.Channel].answers(b, s)
	}
	if s.waits() && b.program.Planted == sagaDropsEarlier {
		step.Earlier = saga.IgnoreEarlier
	}
	if s.NoUndo || s.Harmless {
		step.Undo = saga.Command[sagaOrder]{}
	}
	if s.Harmless {
		step.NothingToUndo = "its effect may stand"
	}
	return step
}

// declare returns a step with the fields that do not depend on its form.
func (s sagaStep) declare() saga.Step[sagaOrder] {
	step := saga.Step[sagaOrder]{Name: s.Name, Optional: s.Optional, Pivot: s.Pivot}
	if s.If {
		step.If = func(o sagaOrder) bool { return o.fate(s.Name+o.Key) != sagaIsSkipped }
	}
	switch {
	case s.DeadlineAt > 0:
		step.DeadlineAt = func(o sagaOrder) time.Time {
			if o.fate(s.Name+o.Key) == sagaIsOverdue {
				return o.Start.Add(-time.Minute)
			}
			return o.Start.Add(s.DeadlineAt)
		}
	case s.Deadline:
		step.Deadline = 2 * time.Hour
	}
	if s.Items != nil {
		step.Each = func(sagaOrder) []string { return s.Items }
	}
	switch {
	case s.waits() && !s.Optional, s.Form == sagaPause, s.Form == sagaTogether: // no handler can refuse it
	case s.Items != nil:
		step.OnItemRefusal = func(o sagaOrder, item, _ string) sagaOrder { return o.hear(s.Name + o.Key + item) }
	default:
		step.OnRefusal = func(o sagaOrder, _ string) sagaOrder { return o.hear(s.Name + o.Key) }
	}
	return step
}

func sagaUnchanged[E any](o sagaOrder, _ saga.Event[E]) sagaOrder { return o }

func (b sagaBuilder) buildCommands(s sagaStep) (do, undo saga.Command[sagaOrder]) {
	credit := sagaCommand(s, func(sagaFate) sagaCredit { return sagaCredit{} })
	switch s.Form {
	case sagaWriter:
		return sagaCommand(s, func(f sagaFate) sagaWrite { return sagaWrite{f} }), sagaCommand(s, func(sagaFate) sagaRevert { return sagaRevert{} })
	case sagaCaller:
		do = sagaCommand(s, func(f sagaFate) sagaCharge { return sagaCharge{f} })
		return do, sagaCommand(s, func(f sagaFate) sagaRefund { return sagaRefund{f} })
	case sagaReported:
		return sagaSendFor(s, func(o sagaOrder, item string) sagaReport {
			return sagaReport{o.fate(s.Name + o.Key + item), s.Channel, sagaSignal{b.process, o.ID, o.Key + item}}
		}), credit
	case sagaFunction:
		do = saga.Call(func(ctx context.Context, o sagaOrder, in saga.Invocation) (struct{}, error) {
			work := s.calledWork(o, in)
			return struct{}{}, b.charge(ctx, in.Key, o.ID+work, o.fate(work))
		}, nil)
		return do, saga.Call(func(ctx context.Context, o sagaOrder, in saga.Invocation) (struct{}, error) {
			work := s.calledWork(o, in)
			return struct{}{}, b.refund(ctx, in.Undoes, o.ID+work, o.fate(work))
		}, nil)
	}
	return sagaCommand(s, func(f sagaFate) sagaDecide { return sagaDecide{f} }), credit
}

// calledWork names the work of a call. In a step without Each, the item of the call is the key of the child.
func (s sagaStep) calledWork(o sagaOrder, in saga.Invocation) string {
	if s.Items == nil {
		return s.Name + in.Item
	}
	return s.Name + o.Key + in.Item
}

func sagaCommand[C any](s sagaStep, payload func(sagaFate) C) saga.Command[sagaOrder] {
	return sagaSendFor(s, func(o sagaOrder, item string) C { return payload(o.fate(s.Name + o.Key + item)) })
}

func sagaSendFor[C any](s sagaStep, payload func(o sagaOrder, item string) C) saga.Command[sagaOrder] {
	build := func(o sagaOrder, item string) (string, C) { return o.ID + s.Name + o.Key + item, payload(o, item) }
	if s.Items != nil {
		return saga.SendEach(build)
	}
	return saga.Send(func(o sagaOrder) (string, C) { return build(o, "") })
}
