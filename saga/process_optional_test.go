package saga_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/sagatest"
)

func partialProcess() saga.Process[basket] {
	p := basketProcess()
	p.Steps[reserveStep].Optional = true
	return p
}

// withoutA returns an instance with the items a, b and c, of which a was refused.
func withoutA(t *testing.T, p saga.Process[basket]) *basketDriver {
	t.Helper()
	d, _ := placeBasket(t, p, basketPlaced{SKUs: []string{"a", "b", "c"}})
	d.want(d.reply("reserve:a", outOfStock), "")
	return d
}

func TestOptionalItems(t *testing.T) {
	t.Parallel()
	t.Run("compensation undoes only what succeeded", func(t *testing.T) {
		d := withoutA(t, partialProcess())
		d.want(d.done("reserve:b", "reserve:c"), "charge")
		d.want(d.reply("charge", outOfStock), "reserve:b undo, reserve:c undo")
		d.done("reserve:b undo", "reserve:c undo")
		d.wantEnd(flow.Compensated)
		d.want(d.i.Extra[flow.OutcomeExtra], "refusal charge")
	})
	t.Run("all are refused", func(t *testing.T) {
		d := withoutA(t, partialProcess())
		d.reply("reserve:b", outOfStock)
		d.want(d.reply("reserve:c", outOfStock), "")
		d.wantEnd(flow.Compensated)
		d.want(d.i.Extra[flow.OutcomeExtra], "refusal reserve")
	})
	t.Run("a fault is no refusal", func(t *testing.T) {
		for _, fault := range []flow.Reply{gaveUp, {State: flow.ReplyExpired}} {
			p := partialProcess()
			p.Steps[reserveStep].Deadline = 0
			d := withoutA(t, p)
			d.done("reserve:b")
			d.reply("reserve:c", fault)
			d.want(string(d.i.State), "compensating")
		}
	})
	t.Run("a fault before the deadline leaves the item out", func(t *testing.T) {
		for _, fault := range []flow.Reply{gaveUp, {State: flow.ReplyExpired}, {State: flow.ReplyFailed, Code: flow.CodePermanent}} {
			d := withoutA(t, partialProcess())
			d.done("reserve:b")
			d.want(d.reply("reserve:c", fault), "reserve:c undo, charge")
			d.want(strings.Join(d.state().SoldOut, ", "), "a sold_out, c "+saga.CodeDeadline)
			d.done("charge", "ship", "mail", "reserve:c undo")
			d.wantEnd(flow.Completed)
		}
	})
	overdue := func(t *testing.T) *basketDriver {
		d := withoutA(t, partialProcess())
		d.done("reserve:b")
		d.want(d.fire("reserve:c/deadline"), "reserve:c undo, charge")
		d.want(strings.Join(d.state().SoldOut, ", "), "a sold_out, c "+saga.CodeDeadline)
		return d
	}
	t.Run("only the end waits for the undo of an overdue item", func(t *testing.T) {
		d := overdue(t)
		d.done("charge", "ship", "mail")
		d.want(string(d.i.State), "running")
		d.done("reserve:c undo")
		d.wantEnd(flow.Completed)
		d.want(d.reply("reserve:c", returnedLate), "reserve:c undo")
		d.want(d.done("reserve:c undo"), "")
		d.wantEnd(flow.Completed)
	})
	t.Run("its undo does not extend the time to cancel", func(t *testing.T) {
		p := partialProcess()
		p.Steps = p.Steps[:reviewStep]
		d := withoutA(t, p)
		d.done("reserve:b")
		d.fire("reserve:c/deadline")
		d.want(d.event(basketWithdrawn{}), "cancel_refused")
		d.done("cancel_refused", "reserve:c undo")
		d.wantEnd(flow.Completed)
	})
	t.Run("its failed undo does not delay a refund", func(t *testing.T) {
		d := overdue(t)
		d.reply("reserve:c undo", outOfStock)
		d.want(d.event(basketWithdrawn{}), "charge undo")
		d.want(d.done("charge undo"), "reserve:b undo")
		d.done("reserve:b undo")
		d.want(d.i.Stuck.Reason, flow.CompensationFailed)
		d.act(flow.ActionMark, "")
		d.wantEnd(flow.Compensated)
	})
}

func TestOptionalStepAfterThePivot(t *testing.T) {
	t.Parallel()
	gift := saleStep{Name: "gift", Optional: true, Do: plainCall, OnRefusal: func(_ sale, code string) sale { return sale{Receipts: code} }}
	start := func(s saleStep) *sagatest.Scenario {
		return sagatest.For(t, saga.Define(saleProcess(shipStep, s))).Given(saleOpened{}).WhenCallReturns("ship", nil, nil).ThenSends(sagatest.Call("gift"))
	}
	start(gift).WhenCallReturns("gift", nil, bus.Refuse("none", errProvider)).ThenCompleted().ThenLeftOut("gift").ThenState(sale{Receipts: "none"})
	start(withWebhook(gift)).When(saleDeclined{}).ThenCompleted().ThenLeftOut("gift").ThenState(sale{})
	start(gift).WhenCallReturns("gift", nil, errProvider).ThenStuck("dead_letter").ThenLeftOut().
		WhenOperator(sagatest.Refuse, "gift").ThenCompleted().ThenState(sale{Receipts: saga.CodeOperator}).
		WhenCallReturns("gift", nil, nil).ThenStuck("dead_letter").WhenOperator(sagatest.Answer, "late_gift").ThenCompleted()

	gift.Undo = plainCall
	gift.Deadline = time.Hour
	withOnDeadline := gift
	withOnDeadline.OnDeadline = func(s sale) sale { return sale{Receipts: s.Receipts + "no gift"} }
	start(withOnDeadline).WhenCallReturns("gift", nil, errProvider).ThenCompensates("gift").ThenCompleted().ThenLeftOut("gift").
		ThenState(sale{Receipts: "no gift"})

	gift.Retry.Forever = true
	start(gift).WhenReply("gift", saga.ReplyFailed).ThenCompensates("gift").After(59 * time.Minute).ThenSends(sagatest.Call("gift")).
		After(time.Minute).ThenCompensates("gift").ThenCompleted().ThenState(sale{Receipts: saga.CodeDeadline})
}

func TestOptionalWait(t *testing.T) {
	t.Parallel()
	def := checkoutWith(func(p *saga.Process[shop]) {
		declined := saga.KeyOf(func(saga.Event[paymentDeclined]) string { return "812" })
		p.Steps[1] = saga.Step[shop]{
			Name: "tip", Optional: true, Do: saga.Wait[shop](), Earlier: saga.CountEarlier, Deadline: time.Hour, Undo: saga.Send(shop.refund),
			Succeeded: answers{saga.OnKey(payment, shop.paid)}, Refused: answers{saga.OnKey(declined, unchanged[paymentDeclined])},
		}
	})
	ordered(t, def).When(paymentDeclined{}).When(stockReserved{}).ThenSends(handOver{}).ThenLeftOut("tip")
	s := ordered(t, def).When(stockReserved{}).WhenDeadline("tip").ThenSends(handOver{}).ThenLeftOut("tip").
		When(paymentTaken{"812", "late"}).ThenSends(refund{"late"}).
		WhenReply("tip", saga.ReplyRefused).WhenOperator(sagatest.Retry, "tip").ThenSends(refund{"late"}).
		WhenReply("tip", saga.ReplyDone).ThenRunning()
	if got := sagatest.StateOf[shop](s).Receipt; got != "" {
		t.Errorf("the state has the receipt %q of a step that was left out", got)
	}
}

func TestUndoOfALeftOutStepSeesEveryLateEvent(t *testing.T) {
	t.Parallel()
	collect := func(s shop, e saga.Event[paymentTaken]) shop {
		s.Receipt += s.paid(e).Receipt
		return s
	}
	def := checkoutWith(func(p *saga.Process[shop]) {
		p.Steps[1] = saga.Step[shop]{
			Name: "tip", Optional: true, Do: saga.Wait[shop](), Earlier: saga.CountEarlier, Deadline: time.Hour, Undo: saga.Send(shop.refund),
			Succeeded: answers{saga.OnKey(payment, collect)},
		}
	})
	ordered(t, def).When(stockReserved{}).WhenDeadline("tip").ThenSends(handOver{}).
		When(paymentTaken{"812", "a"}).ThenSends(refund{"a"}).
		When(paymentTaken{"812", "b"}).When(paymentTaken{"812", "c"}).ThenNothing().
		WhenReply("tip", saga.ReplyDone).ThenSends(refund{"abc"})
}

func TestLateResultOfALeftOutCallReachesOnlyItsUndo(t *testing.T) {
	t.Parallel()
	p := partialProcess()
	hold := func(context.Context, basket, saga.Invocation) (string, error) { return "", nil }
	p.Steps[reserveStep].Undo = saga.Call(hold, nil)
	p.Steps[reserveStep].Do = saga.Call(hold, func(b basket, id string) basket {
		b.Placed.SKUs[0] = id // in place, as in a map
		return b
	})
	d := withoutA(t, p)
	d.fire("reserve:b/deadline")
	d.want(d.reply("reserve:b", resultReply(t, "hold-7")), "reserve:b undo")
	undo := d.last("reserve:b undo")
	d.reply("reserve:b undo", gaveUp)
	d.want(d.fire("reserve:b/undo"), "reserve:b undo")
	if again := d.last("reserve:b undo"); !strings.Contains(string(undo.Data), "hold-7") || again.ID != undo.ID || !again.Rerun {
		t.Errorf("got %+v and %+v, want one undo with the result that runs twice", undo, again)
	}
	d.want(d.state().Placed.SKUs[0], "a")
}

func TestChangedOptionalIsAMismatch(t *testing.T) {
	t.Parallel()
	required, optional := withoutA(t, basketProcess()), withoutA(t, partialProcess())
	for d, other := range map[*basketDriver]*basketDriver{required: optional, optional: required} {
		_, err := other.parts.Machine.React(t.Context(), d, d.i, replyTo(d.last("reserve:b"), confirmed))
		if err == nil || !strings.Contains(err.Error(), `the same Optional in step "reserve"`) {
			t.Errorf("got %v, want a mismatch", err)
		}
	}
}

func TestInvalidOptionalSteps(t *testing.T) {
	t.Parallel()
	p := partialProcess()
	p.Steps[reserveStep].OnItemRefusal = nil
	p.Steps[graceStep].Optional = true
	p.Steps[pivotStep].Optional = true
	p.Steps[mailStep] = basketStep{Name: "tell", Optional: true, Together: []basketStep{p.Steps[mailStep]}}
	err := saga.Define(p).Validate()
	for _, want := range []string{"set OnItemRefusal", "nothing refuses a step with Until", "make another step the pivot", "on its members"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestDiagramOfOptionalSteps(t *testing.T) {
	t.Parallel()
	p := partialProcess()
	p.Steps[mailStep].Optional = true
	got := saga.Define(p).Diagram()
	for _, want := range []string{
		`for each item<br/>optional"]`, `s1 -.->|"no outcome within 1m0s<br/>the item is left out and undone"| s2`,
		`s1 -.->|"all items are left out"| u1`, `s6 -.->|"refused<br/>left out"| completed`,
	} {
		if !strings.Contains(got, want) {
			t.Errorf("the diagram lacks %s:\n%s", want, got)
		}
	}
}
