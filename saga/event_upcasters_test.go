package saga_test

import (
	"testing"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/admin"
)

type (
	fineSettled  struct{}
	fineForgiven struct{ Charge int }
)

var (
	fineSettledType = eventstore.TypeOf[fineSettled]("fine.settled")
	unsplitFines    = eventstore.NewCatalog(fineSettledType)
	splitFines      = eventstore.NewCatalog(finePaidType, fineWaivedType, eventstore.Split(fineSettledType, func(fineSettled) ([]any, error) {
		return []any{finePaid{}, fineWaived{1}, fineWaived{2}}, nil
	}, finePaidType, fineWaivedType))
	renamedFines = eventstore.NewCatalog(finePaidType, eventstore.TypeOf[fineWaived]("fine.dropped", eventstore.RenamedFrom("fine.waived"),
		eventstore.Upcast(1, func(e fineWaived) (fineForgiven, error) { return fineForgiven{e.Fee * 10}, nil }),
		eventstore.Upcast(2, func(e fineForgiven) (fineWaived, error) { return fineWaived{e.Charge}, nil })))
)

func refundReactor(events *eventstore.Catalog) saga.Definition {
	return saga.NewReactor("refund", events,
		saga.When(func(e saga.Event[fineWaived]) (string, fineRefund) {
			return e.Stream.ID, fineRefund{500 - e.Payload.Fee}
		}))
}

var refundKinds = map[string]func(*eventstore.Catalog) saga.Definition{
	"reactor": refundReactor, "flow": func(c *eventstore.Catalog) saga.Definition { return refundFlow(c, amountState{500}) },
}

func (o *fineFixture) operator() admin.Operator {
	return admin.Operator{DB: o.pool, Actor: "ann", Reason: "test"}
}

func TestEachPartOfASplitEventActsOnce(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for kind, define := range refundKinds {
		t.Run(kind, func(t *testing.T) {
			o := newFineFixture(t, define(splitFines))
			o.append(unsplitFines, "a", fineSettled{})
			o.awaitRefunds("a=499 a=498")
			o.stop()
			livetest.Exec(t, o.pool, `UPDATE daybook.segments SET floor = 0`)
			o.deploy(define(splitFines))
			o.append(splitFines, "a", fineWaived{3})
			o.awaitRefunds("a=499 a=498 a=497")
		})
	}
}

func TestBufferedSplitEventKeepsItsParts(t *testing.T) {
	o := newFineFixture(t, refundFlow(splitFines, amountState{500}))
	o.append(splitFines, "a", finePaid{})
	o.await("a", "true")
	_, err := o.operator().Pause(t.Context(), admin.Of("refund", "a"))
	livetest.Check(t, err)
	o.await("a", "paused_at IS NOT NULL")
	o.append(unsplitFines, "a", fineSettled{})
	o.await("a", "held = 1")
	_, err = o.operator().Resume(t.Context(), admin.Of("refund", "a"), false)
	livetest.Check(t, err)
	o.awaitRefunds("a=499 a=498")
}

func TestRenamedEventWaitsForNewerCode(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for kind, define := range refundKinds {
		t.Run(kind, func(t *testing.T) {
			o := newFineFixture(t, define(fineEvents))
			o.append(renamedFines, "a", finePaid{}, fineWaived{1})
			o.awaitHealth("fine.dropped")
			o.deploy(define(renamedFines))
			o.awaitRefunds("a=499")
			o.append(fineEvents, "a", fineWaived{2})
			o.awaitRefunds("a=499 a=480")
		})
	}
}

// The second step's answer arrives early and is stored before the upcasters exist. A manual answer has the current version.
func TestEarlyAndManualAnswersWithUpcasters(t *testing.T) {
	process := func(events *eventstore.Catalog) saga.Definition {
		send := saga.Send(func(s amountState) (string, fineRefund) { return "a", fineRefund{s.Amount} })
		charge := func(s amountState, e saga.Event[fineWaived]) amountState {
			return amountState{s.Amount - e.Payload.Fee}
		}
		return saga.Define(saga.Process[amountState]{
			Name: "refund", Version: 1, Events: events, Completed: send,
			Start: saga.StartOn(func(saga.Event[finePaid]) amountState { return amountState{500} }),
			Steps: []saga.Step[amountState]{
				{Name: "ask", Do: send, NothingToUndo: "test"},
				{Name: "waive", Do: send, NothingToUndo: "test", Succeeded: []saga.Answer[amountState]{saga.OnKey(waivedFine, charge)}},
			},
		})
	}
	o := newFineFixture(t, process(fineEvents))
	answer := func(fine, step string, a admin.HandAnswer) {
		_, err := o.operator().Answer(t.Context(), admin.Of("refund", fine), step, a)
		livetest.Check(t, err)
	}
	o.append(fineEvents, "early", finePaid{}, fineWaived{2})
	o.append(fineEvents, "manual", finePaid{})
	o.await("manual", "true")
	o.deploy(process(renamedFines))
	answer("early", "ask", admin.HandAnswer{})
	o.awaitRefunds("a=500 a=500 a=480")
	answer("manual", "ask", admin.HandAnswer{})
	livetest.Until(t, o.pool, "the answers are applied", `SELECT bool_and(state <> 'running') FROM daybook.saga_plans`)
	answer("manual", "waive", admin.HandAnswer{Type: "fine.dropped", Payload: []byte(`{"Fee":3}`)})
	o.awaitRefunds("a=500 a=500 a=480 a=500 a=497")
}
