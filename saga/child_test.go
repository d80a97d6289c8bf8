package saga_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/admin"
	"github.com/daybook-go/daybook/saga/sagatest"
)

var errSoldOut = bus.Refuse("sold_out", errors.New("sold out"))

func TestOnlyTheRemainingSellerIsCharged(t *testing.T) {
	t.Parallel()
	lines := map[string][]string{"a": {"tea"}, "b": {"pen"}, "c": {"ink", "nib"}}
	sagatest.For(t, marketWith(nil)).When(marketPlaced{Lines: lines}).
		ThenSends(marketReserve{"tea"}, marketReserve{"pen"}, marketReserve{"ink"}, marketReserve{"nib"}).
		WhenHandlerReturns("reserve:c:nib", errSoldOut).ThenNothing().
		WhenReply("reserve", saga.ReplyDone).ThenCompensates("reserve:c:ink").ThenLeftOut("seller:c").
		When(marketAccepted{"a"}).ThenSends(sagatest.Call("label:a")).
		WhenCallReturns("label:a", "L1", nil).ThenAwaits("an answer to accept:b").
		WhenDeadline("accept:b").ThenSends(marketRelease{"pen"}, marketCharge{[]string{"a"}}).
		WhenReply("charge", saga.ReplyDone).ThenRunning(). // until the undo is confirmed
		WhenReply("seller:b", saga.ReplyDone).ThenCompleted().
		ThenState(marketOrder{
			Sellers: []string{"a"}, Codes: []string{"c sold_out", "b " + saga.CodeDeadline},
			Parts: map[string]marketPart{"a": {"a", lines["a"], "L1"}, "b": {"b", lines["b"], ""}, "c": {"c", lines["c"], ""}},
		}).
		When(marketAccepted{"b"}).ThenRunning().ThenCompensates("accept:b").ThenCompleted()
}

func TestTheCodeOfAChildThatGivesUp(t *testing.T) {
	t.Parallel()
	accepted := func(s *sagatest.Scenario) *sagatest.Scenario {
		return s.When(marketAccepted{"b"}).ThenSends(sagatest.Call("label:b"))
	}
	for code, giveUp := range map[string]func(*sagatest.Scenario){
		"market.declined": func(s *sagatest.Scenario) { s.When(marketDeclined{"b"}) },
		saga.CodeOperator: func(s *sagatest.Scenario) { s.WhenOperator(sagatest.Refuse, "accept:b") },
		"sold_out":        func(s *sagatest.Scenario) { accepted(s).WhenCallReturns("label:b", nil, errSoldOut) },
		saga.CodeFailed: func(s *sagatest.Scenario) {
			accepted(s).WhenCallReturns("label:b", nil, bus.Permanent(errors.New("no printer")))
		},
	} {
		t.Run(code, func(t *testing.T) {
			s := reservedOrder(t, marketWith(nil), "a", "b")
			giveUp(s)
			s.ThenCompensates("seller:b").ThenLeftOut("seller:b").ThenState(marketOrder{
				Sellers: []string{"a"}, Codes: []string{"b " + code},
				Parts: map[string]marketPart{"a": {"a", []string{"a"}, ""}, "b": {"b", []string{"b"}, ""}},
			})
		})
	}
}

func TestAParentUndoesItsChildrenTogether(t *testing.T) {
	t.Parallel()
	started := func(change func(*marketProcess)) *sagatest.Scenario {
		return placeMarketOrder(t, marketWith(change), "a", "b").ThenSends(marketReserve{"check"}).
			WhenReply("check", saga.ReplyDone).ThenSends(marketReserve{"a"}, marketReserve{"b"}).
			WhenReply("reserve", saga.ReplyDone).When(marketAccepted{"a"}).ThenSends(sagatest.Call("label:a")).
			WhenCallReturns("label:a", "L1", nil)
	}
	started(afterCheck).When(marketWithdrawn{}).ThenCompensates("label:a", "reserve:b:b", "accept:a", "reserve:a:a", "check").ThenCompensated()

	started(afterCheck).When(marketAccepted{"b"}).ThenSends(sagatest.Call("label:b")).
		WhenCallReturns("label:b", "L2", nil).ThenSends(marketCharge{[]string{"a", "b"}}).
		WhenHandlerReturns("charge", errSoldOut).ThenCompensates("label", "accept", "reserve", "check").ThenCompensated()

	required := func(p *marketProcess) {
		p.Steps[0].Optional = false
		afterCheck(p)
	}
	started(required).When(marketDeclined{"b"}).ThenCompensates("seller", "check").ThenCompensated()
}

func TestAnOrderWithoutSellersCompensates(t *testing.T) {
	t.Parallel()
	reservedOrder(t, marketWith(nil), "a", "b").WhenDeadline("accept:b").ThenCompensates("reserve").ThenCompensated()
}

func TestAStuckChildDelaysNoSibling(t *testing.T) {
	t.Parallel()
	reservedOrder(t, marketWith(nil), "a", "b", "c").When(marketWithdrawn{}).
		ThenSends(marketRelease{"a"}, marketRelease{"b"}, marketRelease{"c"}).
		WhenHandlerReturns("reserve:a:a", errSoldOut).WhenHandlerReturns("reserve:b:b", errSoldOut).ThenStuck(admin.ReasonCompensationFailed).
		WhenReply("reserve:c:c", saga.ReplyDone).ThenAwaits("an operator to decide about reserve:a:a").
		WhenOperatorIsRefused(sagatest.Retry, "seller:c", "none of them is stuck").
		WhenOperator(sagatest.Retry, "seller:b").ThenSends(marketRelease{"b"}).
		WhenHandlerReturns("reserve:b:b", errSoldOut).
		WhenOperator(sagatest.Mark, "reserve").ThenCompensated()
}

func TestSequencesOfSteps(t *testing.T) {
	t.Parallel()
	noTrain := func(o marketOrder, code string) marketOrder { return o.leaveOut("rail", code) }
	trip := marketWith(func(p *marketProcess) {
		p.Steps = marketSteps{
			{Name: "book", Together: marketSteps{
				{Name: "flight", Steps: marketSteps{marketStep("seat"), marketStep("meal")}},
				{Name: "hotel", Steps: marketSteps{marketStep("room"), marketStep("bed")}},
			}},
			{Name: "rail", Steps: marketSteps{marketStep("ticket"), marketStep("berth")}, Optional: true, OnRefusal: noTrain},
			{Name: "car", Steps: marketSteps{marketStep("rent")}, If: func(o marketOrder) bool { return len(o.Codes) > 0 }},
		}
	})
	booked := func() *sagatest.Scenario {
		return placeMarketOrder(t, trip).ThenSends(marketReserve{"seat"}, marketReserve{"room"}).
			WhenReply("room", saga.ReplyDone).ThenSends(marketReserve{"bed"}). // the hotel does not wait for the flight
			WhenReply("book", saga.ReplyDone).ThenSends(marketReserve{"meal"}).
			WhenReply("meal", saga.ReplyDone).ThenSends(marketReserve{"ticket"}).
			WhenReply("ticket", saga.ReplyDone).ThenSends(marketReserve{"berth"})
	}
	booked().WhenReply("berth", saga.ReplyDone).ThenNothing().ThenCompleted()
	booked().WhenHandlerReturns("berth", errSoldOut).ThenSends(marketRelease{"ticket"}, marketReserve{"rent"}).
		WhenHandlerReturns("rent", errSoldOut).ThenNothing(). // the earlier steps wait for the undo of the ticket
		WhenReply("ticket", saga.ReplyDone).ThenCompensates("meal", "bed", "seat", "room").ThenCompensated()
}

func TestChildrenAfterThePivot(t *testing.T) {
	t.Parallel()
	start := func(optional bool) *sagatest.Scenario {
		def := marketWith(func(p *marketProcess) {
			p.Steps = marketSteps{p.Steps[1], {Name: "gift", Steps: marketSteps{marketStep("wrap"), marketStep("card")}, Optional: optional}}
		})
		return placeMarketOrder(t, def).ThenSends(marketCharge{}).WhenReply("charge", saga.ReplyDone).ThenSends(marketReserve{"wrap"}).
			WhenReply("wrap", saga.ReplyDone).ThenSends(marketReserve{"card"}).WhenHandlerReturns("card", errSoldOut)
	}
	start(true).ThenCompensates("wrap").ThenLeftOut("gift").ThenCompleted()
	start(false).ThenNothing().ThenStuck(admin.ReasonDeadLetter)
}

func TestAnInstanceBeyondTheLimitIsStuckBeforeAnyEffect(t *testing.T) {
	t.Parallel()
	order := func(skusOfLast int) marketPlaced { // it has 2 + 100 × 4 stored steps, and one for each SKU
		lines := map[string][]string{}
		for seller := range 100 {
			lines[fmt.Sprint("s", seller)] = numberedSKUs(5)
		}
		lines["s99"] = numberedSKUs(skusOfLast)
		return marketPlaced{Lines: lines}
	}
	m := marketMachine(t, marketWith(nil))
	if i, fx := beginMarket(t, m, order(103)); i.Stuck.Reason != "" || len(fx.Commands) != 598 {
		t.Errorf("1,000 steps: got %d commands and %+v, want 598 and no obstacle", len(fx.Commands), i.Stuck)
	}
	i, fx := beginMarket(t, m, order(104))
	if len(fx.Commands) > 0 || i.Stuck.Step != "seller" || !strings.Contains(i.Stuck.Text, "1001 stored steps, more than 1000: limit the list") {
		t.Errorf("1,001 steps: got %d commands and %+v, want none and the limit with its remedy", len(fx.Commands), i.Stuck)
	}
}

func marketMachine(t *testing.T, def saga.Definition) flow.Machine {
	t.Helper()
	parts, err := flow.PartsOf(def)
	if err != nil {
		t.Fatal(err)
	}
	return parts.Machine
}

func beginMarket(t *testing.T, m flow.Machine, placed marketPlaced) (*flow.Instance, flow.Effects) {
	t.Helper()
	i, fx, err := m.Begin(t.Context(), treePreparer{}, flow.Ref{Saga: "market", Key: "1", Run: 1}, treeEvent("market.placed", placed))
	if err != nil {
		t.Fatal(err)
	}
	return i, fx
}

func TestInvalidKeysOfChildren(t *testing.T) {
	t.Parallel()
	long := strings.Repeat(":", 67)
	m := marketMachine(t, marketWith(func(p *marketProcess) {
		p.Steps[0].Each = func(o marketOrder) []string { return append(o.Sellers, "b") }
	}))
	for seller, want := range map[string]string{"a": `"b", which the map of Child lacks`, long: "201 bytes once its colons"} {
		i, fx := beginMarket(t, m, marketPlaced{Lines: map[string][]string{seller: {"tea"}}})
		if len(fx.Commands) > 0 || !strings.Contains(i.Stuck.Text, want) {
			t.Errorf("got %d commands and %+v, want none and %q", len(fx.Commands), i.Stuck, want)
		}
	}
}

func TestThePartOfAChildMustNotBeDeleted(t *testing.T) {
	t.Parallel()
	m := marketMachine(t, marketWith(func(p *marketProcess) {
		p.Steps[0].OnItemRefusal = func(o marketOrder, seller, _ string) marketOrder {
			delete(o.Parts, seller)
			return o
		}
	}))
	i, _ := beginMarket(t, m, marketPlaced{Lines: map[string][]string{"a": nil, "b": nil}})
	_, err := m.React(t.Context(), treePreparer{}, i, treeEvent("market.declined", marketDeclined{"b"}))
	if err == nil || !strings.Contains(err.Error(), `"seller:b" was deleted`) {
		t.Errorf("got %v, want the deleted entry", err)
	}
}

func TestTheCallOfAChildStoresOnlyItsOwnPart(t *testing.T) {
	t.Parallel()
	parts, _ := flow.PartsOf(marketWith(nil))
	i, _ := beginMarket(t, parts.Machine, marketPlaced{Lines: map[string][]string{"a:%": nil, "other": {"secret"}}})
	fx, err := parts.Machine.React(t.Context(), treePreparer{}, i, treeEvent("market.accepted", marketAccepted{"a:%"}))
	if err != nil || len(fx.Commands) != 1 || fx.Commands[0].Step != "label:a%3A%25" {
		t.Fatalf("got %+v, %v, want the call label:a%%3A%%25", fx.Commands, err)
	}
	request := fx.Commands[0].Payload.(flow.CallRequest)
	if strings.Contains(string(request.Data), "secret") || len(i.Data.(marketOrder).Parts) != 2 {
		t.Errorf("got the call %q and the state %+v, want the other part only in the state", request.Data, i.Data)
	}
	result, err := parts.Calls[0].Run(t.Context(), i.Data, uuid.New(), uuid.Nil, request.Item)
	if err != nil || !strings.Contains(string(result.Data), "a:% as a:%") {
		t.Errorf("got %q, %v, want the function to get its part and its unescaped key", result.Data, err)
	}
}

func TestChangedNestingNeedsANewVersion(t *testing.T) {
	t.Parallel()
	nested := func(steps marketSteps) flow.Machine {
		return marketMachine(t, marketWith(func(p *marketProcess) { p.Steps = steps }))
	}
	i, _ := beginMarket(t, nested(marketSteps{{Name: "both", Steps: marketSteps{marketStep("a"), marketStep("b")}}}), marketPlaced{})
	err := nested(marketSteps{{Name: "both", Steps: marketSteps{marketStep("a")}}, marketStep("b")}).Mismatch(i)
	if err == nil || !strings.Contains(err.Error(), "higher Version") {
		t.Errorf("got %v, want a mismatch", err)
	}
}

func TestTheDeadlineOfAChildSaysWhatFollows(t *testing.T) {
	t.Parallel()
	for optional, want := range map[bool]string{true: "then leaves out seller:a", false: "then compensates"} {
		m := marketMachine(t, marketWith(func(p *marketProcess) { p.Steps[0].Optional = optional }))
		_, fx := beginMarket(t, m, marketPlaced{Lines: map[string][]string{"a": nil}})
		if len(fx.Timers) != 1 || fx.Timers[0].After != 48*time.Hour || fx.Timers[0].Description != "stops waiting for accept:a, "+want {
			t.Errorf("optional %t: got %+v, want a timer that %s", optional, fx.Timers, want)
		}
	}
}
