package saga_test

import (
	"context"
	"testing"

	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/saga"
)

var (
	returnedLate = flow.Reply{State: flow.ReplyDone, Code: flow.CodeLate}
	failedLate   = flow.Reply{State: flow.ReplyFailed, Code: flow.CodeLate}
)

func TestLateSuccessOfAnEarlierAttemptWithoutUndo(t *testing.T) {
	t.Parallel()
	t.Run("a call with the same key completes the pivot", func(t *testing.T) {
		p := basketProcess()
		p.Steps[pivotStep].Do = saga.Call(func(context.Context, basket, saga.Invocation) (int, error) { return 0, nil }, nil)
		p.Steps[pivotStep].Retry.Attempts = 2
		d := shipping(t, p)
		first := d.last("ship")
		d.reply("ship", gaveUp)
		d.fire("ship/retry")
		d.want(d.input(replyTo(first, returnedLate)), "mail")
		d.want(d.reply("ship", outOfStock), "")
		d.done("mail")
		d.wantEnd(flow.Completed)
	})
	retried := func(t *testing.T) (*basketDriver, flow.Input) {
		d := shipping(t, basketProcess())
		late := replyTo(d.last("ship"), returnedLate)
		d.reply("ship", gaveUp)
		d.want(d.act(flow.ActionRetry, ""), "ship")
		return d, late
	}
	t.Run("a command completes the pivot, and may have run twice", func(t *testing.T) {
		d, late := retried(t)
		d.want(d.input(late), "mail")
		d.want(d.reply("ship", outOfStock), "")
		d.done("mail")
		d.want(d.i.Stuck.Step, "late_ship")
		d.act(flow.ActionAnswer, "")
		d.wantEnd(flow.Completed)
	})
	t.Run("a second effect reopens a completed instance", func(t *testing.T) {
		d, late := retried(t)
		d.done("ship", "mail")
		d.want(d.input(late), "")
		d.want(d.i.Stuck.Step, "late_ship")
		d.want(d.event(basketWithdrawn{}), "cancel_refused")
		d.done("cancel_refused")
		d.act(flow.ActionAnswer, "late_ship")
		d.wantEnd(flow.Completed)
	})
}

func TestPivotThatReportsSuccessAfterACancellationIsStuck(t *testing.T) {
	t.Parallel()
	p := basketProcess()
	p.Steps[pivotStep].Succeeded = byBasket[basketShipped]()
	p.Steps[pivotStep].Failed = basketAnswers{saga.On(countFold[lineReserved])}
	p.Steps[pivotStep].Retry.Attempts = 2
	d := shipping(t, p)
	d.input(eventFrom(d.last("ship"), "reserved", lineReserved{}))
	d.want(d.event(basketWithdrawn{}), "charge undo")
	d.done("charge undo")
	d.event(basketShipped{})
	d.want(d.i.Stuck.Reason, flow.CompensationFailed)
	d.act(flow.ActionMark, "ship")
	d.wantEnd(flow.Compensated)
}

func TestRefusedUndoOfAnEarlierAttemptIsReported(t *testing.T) {
	t.Parallel()
	p := basketProcess()
	p.Steps = p.Steps[:reviewStep]
	p.Steps[reserveStep].Retry.Attempts = 2
	for end, second := range map[flow.State]flow.Reply{flow.Completed: confirmed, flow.Compensated: outOfStock} {
		d, _ := placeBasket(t, p, basketPlaced{SKUs: []string{"a"}})
		late := replyTo(d.last("reserve:a"), returnedLate)
		d.reply("reserve:a", gaveUp)
		d.done("reserve:a undo")
		d.fire("reserve:a/retry")
		d.reply("reserve:a", second)
		d.want(d.input(late), "reserve:a undo")
		d.reply("reserve:a undo", outOfStock)
		if d.i.Stuck.Step != "late_reserve:a" || d.parts.Machine.Cancellable(d.i) {
			t.Fatalf("got %+v, want a stuck instance that cannot be cancelled", d.i.Stuck)
		}
		if end == flow.Completed {
			d.want(d.event(basketWithdrawn{}), "cancel_refused")
			d.done("cancel_refused")
		}
		d.want(d.act(flow.ActionAnswer, ""), "")
		d.wantEnd(end)
	}
}

func TestLateSuccessOfAFinalCommandEndsItsRetries(t *testing.T) {
	t.Parallel()
	for _, sentAgain := range []bool{false, true} {
		d := shipping(t, basketProcess())
		d.done("ship", "mail")
		d.event(basketWithdrawn{})
		late := replyTo(d.last("cancel_refused"), returnedLate)
		d.reply("cancel_refused", gaveUp)
		if sentAgain {
			d.fire("cancel_refused/retry")
		}
		fx, err := d.parts.Machine.React(t.Context(), d, d.i, late)
		if err != nil || sentAgain && (len(fx.Closed) != 1 || fx.Closed[0] != d.last("cancel_refused").ID) {
			t.Fatalf("got %+v, %v; want the second command closed", fx, err)
		}
		d.record(fx)
		d.wantEnd(flow.Completed)
	}
}

// meterDriver returns an instance of meterFlow whose first call is in progress.
func meterDriver(t *testing.T, onPayment func(*saga.Effects)) *basketDriver {
	t.Helper()
	parts, err := flow.PartsOf(meterFlow(onPayment, reading()))
	if err != nil {
		t.Fatal(err)
	}
	d := &basketDriver{callDriver: callDriver{t: t, parts: parts}, now: noon, timers: map[string]flow.Timer{}}
	i, fx, err := parts.Machine.Begin(t.Context(), d, flow.Ref{Saga: "meter", Key: "812", Run: 1}, event(t, orderPlaced{}))
	if err != nil {
		t.Fatal(err)
	}
	d.i = i
	d.want(d.record(fx), "read")
	return d
}

func (d *basketDriver) pay() string {
	in := event(d.t, meterPaid)
	in.ByKey = true
	return d.input(in)
}

func TestLateReturnsOfAFlowsCall(t *testing.T) {
	t.Parallel()
	result := resultReply(t, "late")
	result.Code = flow.CodeLate
	undo := func(fx *saga.Effects) { fx.UndoCall("read") }

	d := meterDriver(t, undo)
	d.reply("read", gaveUp)
	d.want(d.reply("read", failedLate), "")
	d.want(d.i.Stuck.Step, "read")
	d.reply("read", result)
	if got := d.i.Data.(meter).Results; len(got) != 1 || d.i.Stuck.Reason != "" {
		t.Errorf("got the results %q and %+v, want the late result to resolve the call", got, d.i.Stuck)
	}

	for _, late := range []flow.Reply{result, failedLate} {
		d = meterDriver(t, func(fx *saga.Effects) {
			undo(fx)
			fx.Compensated()
		})
		d.want(d.pay(), "read undo")
		d.done("read undo")
		d.want(d.reply("read", late), "read undo")
		d.done("read undo")
		d.wantEnd(flow.Compensated)

		d = meterDriver(t, undo)
		first := d.last("read")
		d.pay()
		d.done("read undo")
		d.want(d.fire("tick"), "read")
		d.want(d.input(replyTo(first, late)), "")
		d.want(d.i.Stuck.Step, "late_read")
		d.act(flow.ActionAnswer, "")
		d.want(d.i.Stuck.Reason, "")
	}
}

// No reaction learns of a failed undo or an unusable result, so the one that ends the flow cannot have dealt with them.
func TestFlowEndingKeepsKnownEffectsStuck(t *testing.T) {
	t.Parallel()
	ends := false
	d := meterDriver(t, func(fx *saga.Effects) {
		if ends {
			fx.Compensated()
		} else {
			fx.UndoCall("read")
		}
	})
	d.reply("read", resultReply(t, "a"))
	d.pay()
	d.reply("read undo", gaveUp)
	ends = true
	d.pay()
	d.want(d.i.Stuck.Reason, flow.CompensationFailed)
	d.want(d.act(flow.ActionRetry, ""), "read undo")
	d.done("read undo")
	d.wantEnd(flow.Compensated)

	d = meterDriver(t, (*saga.Effects).Complete)
	d.done("read") // without its result
	d.pay()
	d.want(d.i.Stuck.Step, "read")
	d.act(flow.ActionAnswer, "")
	d.wantEnd(flow.Completed)

	d = meterDriver(t, nil)
	d.done("read")
	d.act(flow.ActionCancel, "") // the operator has seen that it is stuck
	d.wantEnd(flow.Compensated)
}

func TestPivotThatSucceedsWithoutStartingIsStuck(t *testing.T) {
	t.Parallel()
	p := basketProcess()
	p.Steps[pivotStep].Succeeded = byBasket[basketShipped]()
	for _, early := range []bool{true, false} {
		d, _ := placeBasket(t, p, basketPlaced{})
		if early {
			d.event(basketShipped{})
		}
		d.reply("charge", outOfStock)
		if !early {
			d.event(basketShipped{})
		}
		d.want(d.i.Stuck.Step+" "+d.i.Stuck.Reason, "ship "+flow.CompensationFailed)
		d.act(flow.ActionMark, "")
		d.wantEnd(flow.Compensated)
	}
}
