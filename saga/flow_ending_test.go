package saga_test

import (
	"testing"

	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/sagatest"
)

// endingFlow asks a carrier at its start, and calls last when the order is paid or an operator cancels it.
func endingFlow(last func(fx *saga.Effects)) saga.Definition {
	end := func(p parcel, fx *saga.Effects) parcel {
		last(fx)
		return p
	}
	return saga.Define(saga.Flow[parcel]{
		Name: "parcel", Version: 1, Events: shopEvents, Start: saga.StartOn(startParcel),
		Reactions: []saga.Reaction[parcel]{
			saga.React(parcel.placed), saga.ReactTimer("remind", parcel.remind), saga.ReactCancel(end),
			saga.ReactKey(payment, func(p parcel, _ saga.Event[paymentTaken], fx *saga.Effects) parcel { return end(p, fx) }),
			saga.ReactReply(func(parcel, saga.Reply, *saga.Effects) parcel { panic("a reaction was called after the end") }),
		},
	})
}

func TestFlowEndingKeepsItsOwnCommands(t *testing.T) {
	t.Parallel()
	paid := paymentTaken{Order: "812"}
	told := func() *sagatest.Scenario {
		return askedCarrier(t, endingFlow(func(fx *saga.Effects) {
			fx.Send("tell", "ada", tell{})
			fx.Complete()
		})).When(paid).ThenSends(tell{}).ThenCompleted()
	}
	told().WhenReply("ask", saga.ReplyRefused).ThenCompleted().WhenReply("tell", saga.ReplyDone).ThenCompleted()
	told().WhenReply("tell", saga.ReplyFailed, "down").ThenStuck("dead_letter").ThenAwaits("an operator to decide about tell").
		When(paid).ThenNothing().
		WhenOperatorIsRefused(sagatest.Cancel, "", "the flow has ended").
		WhenOperatorIsRefused(sagatest.Retry, "ask", "has finished").
		WhenOperator(sagatest.Retry, "").ThenSends(tell{}).ThenRunning().
		WhenReply("tell", saga.ReplyFailed, "down").ThenStuck("dead_letter").
		WhenOperator(sagatest.Retry, "tell").ThenSends(tell{}).
		WhenReply("tell", saga.ReplyDone).ThenCompleted()
	told().WhenReply("tell", saga.ReplyRefused).ThenStuck("dead_letter").WhenOperator(sagatest.Refuse, "tell").ThenCompleted()
	told().WhenReply("tell", saga.ReplyFailed).When(orderPlaced{}).ThenSends(handOver{}).ThenRunning() // a new run

	undone := func() *sagatest.Scenario {
		return askedCarrier(t, endingFlow(func(fx *saga.Effects) {
			fx.Undo("ask", "812", releaseStock{})
			fx.Compensated()
		})).WhenOperator(sagatest.Cancel, "").ThenSends(releaseStock{}).ThenCompensated().
			WhenReply("ask", saga.ReplyFailed).ThenStuck("compensation_failed")
	}
	undone().WhenOperator(sagatest.Retry, "ask").ThenSends(releaseStock{}).WhenReply("ask", saga.ReplyDone).ThenCompensated()
	undone().WhenOperator(sagatest.Mark, "ask").ThenCompensated()
}

func TestFlowEndingAwaitsEachItem(t *testing.T) {
	t.Parallel()
	askedCarrier(t, endingFlow(func(fx *saga.Effects) {
		fx.Send(saga.Item("tell", "ada"), "ada", tell{})
		fx.Undo("ask", "812", releaseStock{})
		fx.Send(saga.Item("tell", "bob"), "bob", tell{})
		fx.Complete()
	})).When(paymentTaken{Order: "812"}).ThenSends(tell{}, releaseStock{}, tell{}).
		WhenReply("tell:bob", saga.ReplyDone).ThenCompleted().
		WhenReply("tell:ada", saga.ReplyFailed).ThenStuck("dead_letter").WhenReply("ask", saga.ReplyFailed).
		WhenOperator(sagatest.Retry, "tell:ada").ThenSendsTo("ada", tell{}).ThenStuck("compensation_failed").
		WhenOperator(sagatest.Retry, "").ThenSendsTo("812", releaseStock{}).
		WhenReply("tell:ada", saga.ReplyDone).ThenRunning().
		WhenReply("ask", saga.ReplyDone).ThenCompleted()
}

func TestOperatorDismissesAFlowsOwnReport(t *testing.T) {
	t.Parallel()
	askedCarrier(t, endingFlow(func(fx *saga.Effects) { fx.Stuck("review", "it was paid twice") })).
		When(paymentTaken{Order: "812"}).ThenStuck("dead_letter").
		WhenOperator(sagatest.Answer, "review").ThenRunning()
}
