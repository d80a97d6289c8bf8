package saga_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/sagatest"
)

var threeLines = basketPlaced{SKUs: []string{"a", "b", "c"}}

func TestItemsStartTogetherAndAreUndoneTogether(t *testing.T) {
	t.Parallel()
	d, sent := placeBasket(t, basketProcess(), threeLines)
	d.want(sent, "reserve:a, reserve:b, reserve:c")
	d.want(d.last("reserve:b").Target, "b")
	d.want(d.done("reserve:c", "reserve:a", "reserve:a"), "")
	d.want(d.done("reserve:b"), "charge")
	d.want(d.done("charge"), "ship")
	d.want(d.reply("ship", outOfStock), "charge undo")
	d.want(d.done("charge undo"), "reserve:a undo, reserve:b undo, reserve:c undo")
	d.want(d.last("reserve:b undo").Undoes.String(), d.last("reserve:b").ID.String())
	d.want(d.done("reserve:a undo", "reserve:c undo"), "")
	d.want(string(d.i.State), "compensating")
	d.done("reserve:b undo")
	d.wantEnd(flow.Compensated)
}

func TestRefusedItemWaitsForTheOthers(t *testing.T) {
	t.Parallel()
	t.Run("each reserved line is released once", func(t *testing.T) {
		d, _ := placeBasket(t, basketProcess(), threeLines)
		d.want(d.reply("reserve:a", outOfStock), "")
		d.want(d.reply("reserve:a", outOfStock), "")
		d.want(d.done("reserve:b"), "")
		d.want(d.reply("reserve:c", outOfStock), "reserve:b undo")
		d.done("reserve:b undo")
		d.wantEnd(flow.Compensated)
		d.want(strings.Join(d.state().SoldOut, ", "), "a sold_out, c sold_out")
	})
	t.Run("a slow line is undone unanswered, and again if it succeeds", func(t *testing.T) {
		d, _ := placeBasket(t, basketProcess(), threeLines)
		d.done("reserve:b")
		d.reply("reserve:a", outOfStock)
		d.want(d.fire("reserve/settle"), "reserve:b undo, reserve:c undo")
		d.done("reserve:b undo", "reserve:c undo")
		d.wantEnd(flow.Compensated)
		d.want(d.done("reserve:c"), "reserve:c undo")
		d.done("reserve:c undo")
		d.wantEnd(flow.Compensated)
	})
	t.Run("a success after the refusal does not save the basket", func(t *testing.T) {
		d, _ := placeBasket(t, basketProcess(), threeLines)
		d.reply("reserve:a", outOfStock)
		d.want(d.done("reserve:a", "reserve:b", "reserve:c"), "reserve:a undo, reserve:b undo, reserve:c undo")
	})
	t.Run("a deadline does not wait", func(t *testing.T) {
		d, _ := placeBasket(t, basketProcess(), threeLines)
		d.reply("reserve:a", outOfStock)
		d.want(d.fire("reserve:b/deadline"), "reserve:b undo, reserve:c undo")
		if _, set := d.timers["reserve/settle"]; set {
			t.Error("the step is still settling")
		}
	})
}

func TestItemsAreChosenOnce(t *testing.T) {
	t.Parallel()
	p := basketProcess()
	p.Steps[reserveStep].Succeeded = basketAnswers{saga.On(func(b basket, _ saga.Event[lineReserved]) basket {
		b.Placed.SKUs = []string{"z"}
		return b
	})}
	odd := `a "b"/undo: ü`
	d, _ := placeBasket(t, p, basketPlaced{SKUs: []string{odd, "b"}})
	d.want(d.input(eventFrom(d.last("reserve:b"), "reserved", lineReserved{})), "")
	d.want(d.fire("reserve:"+odd+"/deadline"), "reserve:"+odd+" undo, reserve:b undo")
	d.want(d.last("reserve:"+odd+" undo").Target, odd)

	_, sent := placeBasket(t, p, basketPlaced{})
	d.want(sent, "charge")
}

func TestItemAfterThePivotIsStuckAlone(t *testing.T) {
	t.Parallel()
	p := basketProcess()
	p.Steps = []basketStep{p.Steps[pivotStep], {Name: "take", Each: basket.skus, Do: saga.SendEach(basket.line)}}
	d, _ := placeBasket(t, p, threeLines)
	d.done("ship", "take:a")
	d.reply("take:b", outOfStock)
	d.done("take:c")
	d.want(d.i.Stuck.Step, "take:b")
	d.want(d.act(flow.ActionRetry, ""), "take:b")
	d.done("take:b")
	d.wantEnd(flow.Completed)
}

func TestCallGetsItsItem(t *testing.T) {
	t.Parallel()
	var calls []saga.Invocation
	call := saga.Call(func(_ context.Context, _ basket, in saga.Invocation) (struct{}, error) {
		calls = append(calls, in)
		return struct{}{}, nil
	}, nil)
	p := basketProcess()
	p.Steps[reserveStep].Do, p.Steps[reserveStep].Undo = call, call
	d, _ := placeBasket(t, p, basketPlaced{SKUs: []string{"a:1", "b"}})
	d.act(flow.ActionCancel, "")
	for _, c := range d.sent {
		n := slices.IndexFunc(d.parts.Calls, func(call flow.Call) bool { return call.Type == c.Type })
		key, item := flow.SplitItem(c.Target)
		if _, err := d.parts.Calls[n].Run(t.Context(), basket{}, uuid.MustParse(key), c.Undoes, item); err != nil {
			t.Fatal(err)
		}
	}
	d.want(d.last("reserve:b undo").Type, "saga.basket.v1.reserve.undo")
	d.want(fmt.Sprint(calls[0].Item, ",", calls[1].Item, ",", calls[2].Item, ",", calls[3].Item), "a:1,b,a:1,b")
	if calls[0].Key == calls[1].Key || calls[2].Undoes != calls[0].Key || calls[3].Undoes != calls[1].Key {
		t.Errorf("got %+v, want one key for each item, which its undo names", calls)
	}
}

func numberedSKUs(n int) (skus []string) {
	for k := range n {
		skus = append(skus, fmt.Sprint("sku-", k))
	}
	return skus
}

func TestLargestBasket(t *testing.T) {
	t.Parallel()
	d, _ := placeBasket(t, basketProcess(), basketPlaced{SKUs: numberedSKUs(saga.MaxItems)})
	if awaits := d.parts.Machine.Awaits(d.i); len(d.sent) != saga.MaxItems || !strings.HasSuffix(awaits, "; 197 more of the items") {
		t.Errorf("sent %d commands, and awaits %q", len(d.sent), awaits)
	}
}

func TestInvalidItemsMakeTheInstanceStuck(t *testing.T) {
	t.Parallel()
	for want, skus := range map[string][]string{
		"201 items, more than 200":  numberedSKUs(saga.MaxItems + 1),
		`the key "a" twice`:         {"a", "b", "a"},
		"an empty key at index 1":   {"a", ""},
		"201 bytes, more than 200":  {strings.Repeat("x", 201)},
		`"a\nb", which is not prin`: {"a\nb"},
	} {
		d, sent := placeBasket(t, basketProcess(), basketPlaced{SKUs: skus})
		if sent != "" || d.i.Stuck.Step != "reserve" || !strings.Contains(d.i.Stuck.Text, want) {
			t.Errorf("sent %q and is stuck with %+v, want %q", sent, d.i.Stuck, want)
		}
	}
	stuck := func() *basketDriver {
		d, _ := placeBasket(t, basketProcess(), basketPlaced{SKUs: []string{"a", "a"}})
		return d
	}
	d := stuck()
	d.want(d.act(flow.ActionRetry, ""), "")
	d.want(d.i.Stuck.Step, "reserve")
	corrected := basketProcess()
	corrected.Steps[reserveStep].Each = func(b basket) []string { return slices.Compact(b.Placed.SKUs) }
	d.parts, _ = flow.PartsOf(saga.Define(corrected))
	d.want(d.act(flow.ActionRetry, "reserve"), "reserve:a")
	d.want(d.i.Stuck.Reason, "")

	d = stuck()
	d.want(d.act(flow.ActionAnswer, "reserve"), "charge")
	d = stuck()
	d.act(flow.ActionCancel, "")
	d.wantEnd(flow.Compensated)
	d = stuck()
	d.event(basketWithdrawn{})
	d.wantEnd(flow.Compensated)
}

func TestPersonalKeyIsRefused(t *testing.T) {
	t.Parallel()
	type party struct {
		Host  string `privacy:"subject"`
		Guest string `privacy:"personal"`
		Size  string
	}
	for _, c := range []struct {
		guest, key string
		refused    bool
	}{
		{"ada@example.com", "ada@example.com", true},
		{"ada@example.com", "to ada@example.com", true},
		{"Ada", "Ada", true},
		{"Ada", "Adapter", false},
		{"1", "1", false},
		{"M", "M", false},
	} {
		s := sagatest.For(t, saga.Define(saga.Process[party]{
			Name: "party", Version: 1, Events: saleEvents,
			Start: saga.StartOn(func(saga.Event[saleOpened]) party { return party{"host", c.guest, "M"} }),
			Steps: []saga.Step[party]{{
				Name: "invite", Each: func(party) []string { return []string{c.key} }, NothingToUndo: "only invites",
				Do: saga.SendEach(func(party, string) (string, saleCommand) { return "1", saleCommand{} }),
			}},
		})).When(saleOpened{})
		if c.refused {
			s.ThenNothing().ThenStuck("dead_letter")
		} else {
			s.ThenSends(saleCommand{})
		}
	}
}

func TestChangedKindOfStepIsAMismatch(t *testing.T) {
	t.Parallel()
	send := saga.Send(basket.command)
	for name, change := range map[string]func(*saga.Process[basket]){
		"items to one command": func(p *saga.Process[basket]) {
			p.Steps[reserveStep] = basketStep{Name: "reserve", Do: send, Undo: send}
		},
		"items to calls": func(p *saga.Process[basket]) {
			call := saga.Call(func(context.Context, basket, saga.Invocation) (int, error) { return 0, nil }, nil)
			p.Steps[reserveStep].Do, p.Steps[reserveStep].Undo = call, call
		},
		"wait to pause": func(p *saga.Process[basket]) {
			p.Steps[reviewStep] = basketStep{Name: "review", Do: saga.Until(basket.shipAfter)}
		},
		"pause to command": func(p *saga.Process[basket]) { p.Steps[graceStep] = basketStep{Name: "grace", Do: send, Undo: send} },
		"command to items": func(p *saga.Process[basket]) {
			p.Steps[chargeStep] = basketStep{Name: "charge", Each: basket.skus, Do: saga.SendEach(basket.line), NothingToUndo: "free"}
		},
		"no cancellation": func(p *saga.Process[basket]) { p.CancelOn, p.CancelRefused = nil, saga.Command[basket]{} },
	} {
		d, _ := placeBasket(t, basketProcess(), basketPlaced{SKUs: []string{"a"}, Risky: true})
		d.done("reserve:a")
		d.event(basketApproved{})
		d.done("charge")
		d.event(basketWithdrawn{})
		p := basketProcess()
		change(&p)
		parts, err := flow.PartsOf(saga.Define(p))
		if err != nil {
			t.Fatal(name, err)
		}
		if _, err := parts.Machine.React(t.Context(), d, d.i, replyTo(d.last("ship"), confirmed)); err == nil || !strings.Contains(err.Error(), "higher Version") {
			t.Errorf("%s: got %v, want a mismatch", name, err)
		}
	}
}
