package e2e_test

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/saga"
)

// The sagas of TestSagatestAgreesWithApp run errands. They share their events, their state and one command type.
type (
	errandBegun struct {
		Saga   string
		Items  []string
		Review bool
	}
	errandApproved  struct{}
	errandRejected  struct{}
	errandWithdrawn struct{}
	errandHeld      struct{} // a customer's event, for which the flows wrongly use React
	workConfirmed   struct{}
	workDenied      struct{}

	// doWork holds enough of the state to show which inputs preceded it.
	doWork struct {
		Step string
		Seen int
	}

	errand struct {
		Key     string
		Items   []string
		Review  bool
		Began   time.Time
		Periods int
		Seen    []string
	}
	errandAnswers = []saga.Answer[errand]
	errandSteps   = []saga.Step[errand]
)

var errandEvents = eventstore.NewCatalog(
	eventstore.TypeOf[errandBegun]("errand.begun"), eventstore.TypeOf[errandApproved]("errand.approved"),
	eventstore.TypeOf[errandRejected]("errand.rejected"), eventstore.TypeOf[errandWithdrawn]("errand.withdrawn"),
	eventstore.TypeOf[errandHeld]("errand.held"), eventstore.TypeOf[workConfirmed]("work.confirmed"), eventstore.TypeOf[workDenied]("work.denied"),
)

func (e errand) saw(parts ...any) errand {
	e.Seen = append(e.Seen, fmt.Sprintln(parts...))
	return e
}

func sawEvent[E any](e errand, event saga.Event[E]) errand {
	return e.saw(fmt.Sprintf("%T", event.Payload), event.Metadata.CausationID != "", event.RecordedAt.UTC()) // the ID depends on the store
}

func errandKey[E any]() saga.Key[E] {
	return saga.KeyOf(func(e saga.Event[E]) string { return e.Stream.ID }).Earlier(saga.IgnoreEarlier)
}

func onErrand[E any]() errandAnswers { return errandAnswers{saga.OnKey(errandKey[E](), sawEvent[E])} }

// begunKey is the key of a start event in the named saga, and empty in the others.
func begunKey(name string) saga.Key[errandBegun] {
	return saga.KeyOf(func(e saga.Event[errandBegun]) string {
		if e.Payload.Saga != name {
			return ""
		}
		return e.Stream.ID
	})
}

func startErrand(name string) saga.Start[errand] {
	return saga.StartOnKey(func(e saga.Event[errandBegun]) errand {
		return errand{Key: e.Stream.ID, Items: e.Payload.Items, Review: e.Payload.Review, Began: e.RecordedAt}
	}, begunKey(name))
}

// work returns a command. Only its undo has the same target, so no other command waits behind it.
func (e errand) work(step, suffix string) (string, doWork) {
	return fmt.Sprint(e.Key, "/", step, "/", e.Periods), doWork{step + suffix, len(e.Seen)}
}

func sendWork(step, suffix string) saga.Command[errand] {
	return saga.Send(func(e errand) (string, doWork) { return e.work(step, suffix) })
}

func sendItemWork(suffix string) saga.Command[errand] {
	return saga.SendEach(func(e errand, item string) (string, doWork) { return e.work("reserve:"+item, suffix) })
}

// workGate holds each handler and function until the test has decided its outcome.
type workGate struct {
	mu    sync.Mutex
	works map[uuid.UUID]*heldWork // by command ID
}

type heldWork struct {
	payload any // nil for a call
	decided chan struct{}
	err     error
}

// workResult is what every successful call returns.
const workResult = 7

func (g *workGate) hold(ctx context.Context, payload any) error {
	c, _ := bus.CommandFrom(ctx)
	g.mu.Lock()
	w := g.works[c.ID]
	if w == nil { // a dispatcher's further attempts have the outcome of the first
		w = &heldWork{payload: payload, decided: make(chan struct{})}
		g.works[c.ID] = w
	}
	g.mu.Unlock()
	select {
	case <-w.decided:
		return w.err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// started returns the work of a command, or nil if its handler has not been called.
func (g *workGate) started(id uuid.UUID) *heldWork {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.works[id]
}

func (g *workGate) handle(ctx context.Context, _ string, c doWork) (bus.Reply, error) {
	return bus.Reply{}, g.hold(ctx, c)
}

func (g *workGate) call(ctx context.Context, _ errand, _ saga.Invocation) (int, error) {
	return workResult, g.hold(ctx, nil)
}

func (g *workGate) processes() []saga.Definition {
	confirmed := errandAnswers{saga.On(sawEvent[workConfirmed])}
	denied := errandAnswers{saga.On(sawEvent[workDenied])}
	call := saga.Call(g.call, nil)
	callWithResult := saga.Call(g.call, func(e errand, result int) errand { return e.saw("result", result) })
	items := func(e errand) []string { return e.Items }
	process := func(name string, steps errandSteps) saga.Process[errand] {
		return saga.Process[errand]{
			Name: name, Version: 1, Events: errandEvents, Start: startErrand(name), Steps: steps,
			CancelOn: onErrand[errandWithdrawn](), CancelRefused: sendWork("too-late", ""),
		}
	}

	grouped := process("grouped", errandSteps{
		{
			Name: "first", Do: sendWork("first", ""), Undo: sendWork("first", ".undo"), Succeeded: confirmed, Refused: denied, Deadline: time.Hour,
			OnRefusal: func(e errand, code string) errand { return e.saw("refusal", code) },
		},
		{Name: "both", Together: errandSteps{
			{Name: "left", Do: sendWork("left", ""), Undo: sendWork("left", ".undo"), Retry: saga.Retry{Attempts: 2, Base: time.Millisecond}},
			{Name: "right", Do: callWithResult, Undo: call, Deadline: time.Hour},
		}},
		{Name: "pivot", Do: sendWork("pivot", ""), Pivot: true},
		{Name: "last", Do: call},
	})
	grouped.Completed = sendWork("completed", "")
	grouped.Compensated = call

	basket := process("basket", errandSteps{
		{
			Name: "reserve", Each: items, Do: sendItemWork(""), Undo: sendItemWork(".undo"), Succeeded: confirmed, Refused: denied, Deadline: time.Hour,
			OnItemRefusal: func(e errand, item, code string) errand { return e.saw("refusal", item, code) },
		},
		{
			Name: "review", If: func(e errand) bool { return e.Review }, Do: saga.Wait[errand](), Earlier: saga.IgnoreEarlier, Deadline: 2 * time.Hour, NothingToUndo: "only waits",
			Succeeded: onErrand[errandApproved](), Refused: onErrand[errandRejected](),
		},
		{Name: "ship", Do: callWithResult, Pivot: true},
	})

	paused := process("paused", errandSteps{
		{Name: "label", Each: items, Do: callWithResult, Undo: call},
		{Name: "grace", Do: saga.Until(func(e errand) time.Time { return e.Began.Add(90 * time.Minute) })},
		{Name: "transfer", Do: saga.Wait[errand](), Earlier: saga.IgnoreEarlier, Undo: sendWork("transfer", ".undo"), Deadline: time.Hour, Succeeded: onErrand[errandApproved]()},
		{Name: "pivot", Do: sendWork("pivot", ""), Pivot: true},
		{Name: "receipt", Do: saga.Wait[errand](), Earlier: saga.IgnoreEarlier, Deadline: time.Hour, Succeeded: onErrand[errandRejected]()},
	})
	paused.CancelRefused = call
	return []saga.Definition{saga.Define(grouped), saga.Define(basket), saga.Define(paused)}
}

func reactTo[E any](e errand, event saga.Event[E], fx *saga.Effects) errand {
	return sawEvent(e, event).saw(fx.Command(), fx.Now())
}

func (e errand) ofPeriod(name string) string {
	return saga.Item(name, fmt.Sprint("period-", e.Periods))
}

// billingErrand returns a flow that charges at the end of each of three periods, and says goodbye when it ends.
func billingErrand(name string, charge func(errand, *saga.Effects), more ...saga.Reaction[errand]) saga.Definition {
	end := func(e errand, fx *saga.Effects) {
		to, goodbye := e.work("goodbye", "")
		fx.Send("goodbye", to, goodbye)
		fx.Complete()
	}
	return saga.Define(saga.Flow[errand]{
		Name: name, Version: 1, Events: errandEvents, Start: startErrand(name),
		Reactions: append(more,
			saga.React(func(e errand, _ saga.Event[errandBegun], fx *saga.Effects) errand {
				fx.After("period", 40*time.Minute)
				return e
			}),
			saga.ReactKey(begunKey(name), reactTo[errandBegun]),
			saga.ReactTimer("period", func(e errand, fx *saga.Effects) errand {
				e.Periods++
				charge(e, fx)
				fx.After("period", time.Hour)
				if e.Periods == 3 {
					end(e, fx)
				}
				return e.saw("period", fx.Now())
			}),
			saga.React(reactTo[workConfirmed]),
			saga.React(reactTo[errandHeld]),
			saga.ReactKey(errandKey[workDenied](), reactTo[workDenied]),
			saga.React(reactTo[workDenied]),
			saga.ReactKey(errandKey[errandWithdrawn](), func(e errand, _ saga.Event[errandWithdrawn], fx *saga.Effects) errand {
				end(e, fx)
				return e
			})),
	})
}

func (g *workGate) flows() []saga.Definition {
	charge := func(e errand, fx *saga.Effects) {
		to, c := e.work("charge", "")
		fx.Send(e.ofPeriod("charge"), to, c)
	}
	undoCharge := func(e errand, fx *saga.Effects) {
		to, c := e.work("charge", ".undo")
		fx.Undo(saga.Item("charge", fx.Item()), to, c)
	}
	sending := billingErrand("sending", charge,
		saga.ReactReply(func(e errand, r saga.Reply, fx *saga.Effects) errand {
			if r.Name == "charge" && r.State == saga.ReplyFailed && !r.Undo && !r.Late {
				undoCharge(e, fx)
			}
			return e.saw(r.Name, r.Undo, r.Attempt, r.Late, r.State, r.Code)
		}),
		saga.ReactKey(errandKey[errandRejected](), func(e errand, _ saga.Event[errandRejected], fx *saga.Effects) errand {
			to, c := e.work(fmt.Sprint("probe", len(e.Seen)), "")
			fx.Send("probe", to, c) // never runs
			fx.Undo("probe", to, doWork{Step: "probe.undo"})
			return e.saw("probe")
		}),
	)
	calling := billingErrand("calling", func(e errand, fx *saga.Effects) { fx.Call(e.ofPeriod("charge")) },
		saga.ReactCall("charge", g.call, func(e errand, result int, fx *saga.Effects) errand { return e.saw("result", result, fx.Now()) }).
			OnRefusal(func(e errand, code string, _ *saga.Effects) errand { return e.saw("refusal", code) }).
			WithRetry(saga.Retry{Attempts: 2, Base: time.Millisecond}).WithUndo(saga.Call(g.call, nil)),
		saga.ReactKey(errandKey[errandRejected](), func(e errand, _ saga.Event[errandRejected], fx *saga.Effects) errand {
			if e.Periods > 0 {
				fx.UndoCall(e.ofPeriod("charge"))
			}
			return e
		}),
	)
	return []saga.Definition{sending, calling}
}
