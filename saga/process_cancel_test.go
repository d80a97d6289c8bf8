package saga_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/saga"
)

// shipping returns an instance whose pivot is in progress.
func shipping(t *testing.T, p saga.Process[basket]) *basketDriver {
	t.Helper()
	d, _ := placeBasket(t, p, basketPlaced{})
	d.want(d.done("charge"), "ship")
	return d
}

func TestCancellationWaitsForThePivot(t *testing.T) {
	t.Parallel()
	d := shipping(t, basketProcess())
	d.want(d.event(basketWithdrawn{}), "")
	d.want(d.reply("ship", gaveUp), "")
	d.want(d.done("ship"), "mail, cancel_refused")
	d.want(d.event(basketWithdrawn{}), "")
	d.done("mail")
	d.want(string(d.i.State), "running")
	d.done("cancel_refused")
	d.wantEnd(flow.Completed)

	d = shipping(t, basketProcess())
	d.event(basketWithdrawn{})
	d.want(d.reply("ship", outOfStock), "charge undo")
	d.want(d.done("charge undo"), "")
	d.wantEnd(flow.Compensated)
}

func TestCancellationAfterAnEarlySuccessOfThePivotIsTooLate(t *testing.T) {
	t.Parallel()
	p := basketProcess()
	p.Steps[pivotStep].Succeeded = byBasket[basketShipped]()
	d, _ := placeBasket(t, p, basketPlaced{})
	d.event(basketShipped{})
	d.want(d.event(basketWithdrawn{}), "")
	d.want(d.done("charge"), "mail, cancel_refused")
}

func TestCancellationAfterTheEnd(t *testing.T) {
	t.Parallel()
	tooLate := func(p saga.Process[basket]) *basketDriver {
		d := shipping(t, p)
		d.done("ship", "mail")
		d.want(d.event(basketWithdrawn{}), "cancel_refused")
		d.wantEnd(flow.Completed)
		return d
	}
	d := tooLate(basketProcess())
	d.done("cancel_refused")
	d.want(d.event(basketWithdrawn{}), "")
	d.wantEnd(flow.Completed)

	d = tooLate(basketProcess())
	d.reply("cancel_refused", gaveUp)
	d.want(d.fire("cancel_refused/retry"), "cancel_refused")
	d.done("cancel_refused")
	d.wantEnd(flow.Completed)

	withoutPivot := basketProcess()
	withoutPivot.Steps[pivotStep] = basketStep{Name: "ship", Do: saga.Send(basket.command), NothingToUndo: "free"}
	withoutPivot.Steps[mailStep].NothingToUndo = "free"
	d = tooLate(withoutPivot)
	d.reply("cancel_refused", outOfStock)
	if d.i.Stuck.Step != "cancel_refused" || d.parts.Machine.Cancellable(d.i) {
		t.Fatalf("got %+v, want a stuck instance that cannot be cancelled", d.i.Stuck)
	}
	d.want(d.act(flow.ActionRetry, ""), "cancel_refused")
	d.done("cancel_refused")
	d.wantEnd(flow.Completed)
}

// Commands succeed, are refused or fail in a random order, timers fire at any time, and the customer cancels twice.
func TestCancellationIsAlwaysAnswered(t *testing.T) {
	t.Parallel()
	p := basketProcess()
	p.Completed, p.Compensated = saga.Send(basket.command), saga.Send(basket.command)
	ends := map[flow.State]int{}
	for seed := range uint64(300) {
		random := rand.New(rand.NewPCG(seed, 0))
		d, _ := placeBasket(t, p, basketPlaced{SKUs: threeLines.SKUs, Risky: true, ShipAfter: basketStart.Add(time.Hour)})
		inEffect := map[string]int{} // by step
		answered, cancelAt := map[int]bool{}, random.IntN(16)
		for n := 0; n <= cancelAt || len(answered) < len(d.sent) || !d.i.State.Over(); n++ {
			if n > 500 {
				t.Fatalf("seed %d: the instance does not end: %+v", seed, d.i)
			}
			if n == cancelAt || n == cancelAt+2 {
				d.event(basketWithdrawn{})
			}
			k := random.IntN(len(d.sent))
			for tries := 0; answered[k] && tries < len(d.sent); tries++ {
				k = (k + 1) % len(d.sent)
			}
			timer := slices.IndexFunc(basketTimers, func(name string) bool { return d.timers[name].Name != "" })
			switch c := d.sent[k]; {
			case answered[k] && d.timers["review/deadline"].Name != "" && random.IntN(5) > 0:
				d.event(basketApproved{})
			case timer >= 0 && (answered[k] || random.IntN(40) == 0):
				d.fire(basketTimers[timer])
			case answered[k]:
			case c.Direction == flow.Do && c.Step != "mail" && random.IntN(20) == 0:
				answered[k] = true
				d.input(replyTo(c, outOfStock))
			default:
				answered[k] = true
				inEffect[c.Step]++
				if c.Direction == flow.Undo {
					inEffect[c.Step] = 0
				}
				d.input(replyTo(c, confirmed))
			}
		}
		want := map[string]int{"compensated": 1}
		if d.i.State == flow.Completed {
			want = map[string]int{"reserve:a": 1, "reserve:b": 1, "reserve:c": 1, "charge": 1, "ship": 1, "mail": 1, "completed": 1, "cancel_refused": 1}
		}
		for step, n := range inEffect {
			if n == 0 {
				delete(inEffect, step)
			}
		}
		if fmt.Sprint(inEffect) != fmt.Sprint(want) {
			t.Fatalf("seed %d: the instance is %s with %v in effect, want %v", seed, d.i.State, inEffect, want)
		}
		d.wantEnd(d.i.State)
		ends[d.i.State]++
	}
	if ends[flow.Completed] < 30 || ends[flow.Compensated] < 30 {
		t.Errorf("the runs ended as %v, want many of both", ends)
	}
}

var basketTimers = []string{"reserve/settle", "reserve:b/deadline", "review/deadline", "grace/until"}

func TestALateCancellationNeedsNoCommand(t *testing.T) {
	t.Parallel()
	m := marketMachine(t, marketWith(nil))
	i, fx := beginMarket(t, m, marketPlaced{})
	charged := flow.Input{Reply: &flow.Reply{State: flow.ReplyDone}, Origin: flow.Origin{Step: fx.Commands[0].Step, Direction: flow.Do, Intent: 1}}
	for _, in := range []flow.Input{treeEvent("market.withdrawn", marketWithdrawn{}), charged} { // the request waits for the pivot
		var err error
		if fx, err = m.React(t.Context(), treePreparer{}, i, in); err != nil || len(fx.Commands) > 0 {
			t.Fatalf("got %+v, %v, want no command", fx.Commands, err)
		}
	}
	if i.State != flow.Completed || i.Step(flow.CancelRefusedStep) == nil {
		t.Errorf("got a %s instance with the steps %+v, want it completed with the request on record", i.State, i.Steps)
	}
}
