package saga_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/sagatest"
)

var payees = []string{"ann", "bob", "cy"}

// scriptedFlow calls first at its start, and later for the timer of that name.
func scriptedFlow(first, later func(*saga.Effects), more ...saga.Reaction[replyLog]) saga.Definition {
	return saga.Define(saga.Flow[replyLog]{
		Name: "payout", Version: 1, Events: shopEvents, Start: saga.StartOn(func(saga.Event[orderPlaced]) replyLog { return replyLog{} }),
		Notifications: []string{"tell"},
		Reactions: append(more,
			saga.React(func(s replyLog, _ saga.Event[orderPlaced], fx *saga.Effects) replyLog {
				first(fx)
				fx.After("later", time.Minute)
				return s
			}),
			saga.ReactTimer("later", func(s replyLog, fx *saga.Effects) replyLog {
				later(fx)
				return s
			})),
	})
}

func payAll(fx *saga.Effects) {
	for _, to := range payees {
		fx.Send(saga.Item("pay", to), to, tell{})
	}
}

func undoPayments(targets ...string) func(*saga.Effects) {
	return func(fx *saga.Effects) {
		for _, to := range targets {
			fx.Undo(saga.Item("pay", to), to, releaseStock{})
		}
	}
}

var logReplies = saga.ReactReply(func(s replyLog, r saga.Reply, _ *saga.Effects) replyLog {
	return replyLog{append(slices.Clone(s.Replies), r)}
})

func payingAll(t *testing.T, later func(*saga.Effects), more ...saga.Reaction[replyLog]) *sagatest.Scenario {
	t.Helper()
	return sagatest.For(t, scriptedFlow(payAll, later, more...)).When(orderPlaced{}).ThenSends(tell{}, tell{}, tell{})
}

func payReply(item string, attempt int, state saga.ReplyState) saga.Reply {
	return saga.Reply{Name: "pay", Item: item, Attempt: attempt, State: state}
}

func payAnn(fx *saga.Effects) { fx.Send("pay", "ann", tell{}) }

func TestFlowHearsEachItem(t *testing.T) {
	t.Parallel()
	payingAll(t, nil, logReplies).WhenReply("pay:ann", saga.ReplyRefused).WhenReply("pay", saga.ReplyDone).WhenReply("pay", saga.ReplyFailed).
		ThenState(replyLog{[]saga.Reply{payReply("ann", 1, saga.ReplyRefused), payReply("cy", 3, saga.ReplyDone), payReply("bob", 2, saga.ReplyFailed)}})

	// Neither a retry nor an undo silences the others.
	payingAll(t, func(fx *saga.Effects) {
		fx.Send(saga.Item("pay", "bob"), "bob", tell{})
		undoPayments("ann")(fx)
	}, logReplies).WhenReply("pay:bob", saga.ReplyRefused).WhenTimer("later").ThenSends(tell{}, releaseStock{}).
		WhenReply("pay:cy", saga.ReplyRefused).WhenReply("pay:bob", saga.ReplyDone).WhenReply("pay:ann", saga.ReplyDone).
		ThenState(replyLog{[]saga.Reply{
			payReply("bob", 2, saga.ReplyRefused), payReply("cy", 3, saga.ReplyRefused), payReply("bob", 4, saga.ReplyDone),
			{Name: "pay", Item: "ann", Undo: true, Attempt: 1, State: saga.ReplyDone},
		}})

	heard := saga.React(func(_ replyLog, _ saga.Event[shipped], fx *saga.Effects) replyLog {
		return replyLog{[]saga.Reply{{Name: fx.Command(), Item: fx.Item()}}}
	})
	payingAll(t, nil, heard).WhenCausedBy("pay:bob", shipped{}).ThenState(replyLog{[]saga.Reply{{Name: "pay", Item: "bob"}}})
}

func undoableCall() saga.Reaction[replyLog] {
	call := func(context.Context, replyLog, saga.Invocation) (struct{}, error) { return struct{}{}, nil }
	return saga.ReactCall("charge", call, nil).WithUndo(saga.Call(call, nil))
}

func TestANameHasOneOpenCommand(t *testing.T) {
	t.Parallel()
	type effects = func(*saga.Effects)
	nothing := func(*saga.Effects) {}
	twice := func(f effects) effects {
		return func(fx *saga.Effects) {
			f(fx)
			f(fx)
		}
	}
	charge := func(fx *saga.Effects) { fx.Call("charge") }
	for name, c := range map[string]struct {
		first, later effects
		want         string
	}{
		"in one reaction":      {nothing, twice(payAnn), `saga.Item("pay", id)`},
		"after a timer":        {payAnn, payAnn, `"pay" is still open`},
		"to another target":    {payAnn, func(fx *saga.Effects) { fx.Send("pay", "bob", tell{}) }, `"pay" is still open`},
		"an item":              {payAll, payAll, `"pay:ann" is still open`},
		"a call":               {charge, charge, `"charge" is still open`},
		"an undo":              {payAll, undoPayments("bob", "bob"), "already has an undo"},
		"an undo without item": {payAll, func(fx *saga.Effects) { fx.Undo("pay", "bob", tell{}) }, "no such command"},
	} {
		m, i, _ := startMachine(t, scriptedFlow(c.first, c.later, undoableCall()))
		if _, err := m.React(t.Context(), stubPreparer{}, i, flow.Input{Now: noon, Timer: "later"}); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: want %q in the error, got %v", name, c.want, err)
		}
	}
}

func TestPaymentAfterEachOfSeveralRepliesIsNotRepeated(t *testing.T) {
	t.Parallel()
	m, i, sent := startMachine(t, scriptedFlow(payAll, nil, saga.ReactReply(func(s replyLog, _ saga.Reply, fx *saga.Effects) replyLog {
		fx.Send("fee", "bank", tell{})
		return s
	})))
	reactToAll(t, m, i, replyTo(sent.Commands[0], flow.Reply{State: flow.ReplyDone}))
	if _, err := m.React(t.Context(), stubPreparer{}, i, replyTo(sent.Commands[1], flow.Reply{State: flow.ReplyDone})); err == nil {
		t.Error("the second reply has sent the fee again")
	}
}

func TestEventOfACommandFreesItsName(t *testing.T) {
	t.Parallel()
	again := saga.ReactKey(payment, func(s replyLog, _ saga.Event[paymentTaken], fx *saga.Effects) replyLog {
		payAnn(fx)
		return s
	})
	sagatest.For(t, scriptedFlow(payAnn, nil, again, logReplies)).In("order-812").Given(orderPlaced{}).
		WhenCausedBy("pay", paymentTaken{Order: "812"}).ThenSends(tell{}).
		WhenReply("pay#1", saga.ReplyDone).ThenState(replyLog{[]saga.Reply{{Name: "pay", Attempt: 1, Late: true, State: saga.ReplyDone}}})
}

func TestOperatorResolvesEachCommandOfOneName(t *testing.T) {
	t.Parallel()
	reportFaults := saga.ReactReply(func(s replyLog, r saga.Reply, fx *saga.Effects) replyLog {
		if r.State != saga.ReplyDone {
			fx.Stuck(r.Name, "check the bank")
		}
		return s
	})
	for _, s := range []*sagatest.Scenario{payingAll(t, nil), payingAll(t, nil, reportFaults)} {
		s.WhenReply("pay#1", saga.ReplyFailed).WhenReply("pay#2", saga.ReplyRefused).WhenReply("pay#3", saga.ReplyDone).
			WhenOperator(sagatest.Retry, "pay").ThenSendsTo("ann", tell{}).WhenReply("pay#1", saga.ReplyDone).ThenStuck("dead_letter").
			WhenOperator(sagatest.Answer, "pay#2").ThenRunning()
	}
	payingAll(t, undoPayments("ann", "bob")).WhenTimer("later").ThenSends(releaseStock{}, releaseStock{}).
		WhenReply("pay.undo#1", saga.ReplyFailed).WhenReply("pay.undo#2", saga.ReplyDone).ThenStuck("compensation_failed").
		WhenOperator(sagatest.Retry, "").ThenSendsTo("ann", releaseStock{}).WhenReply("pay", saga.ReplyDone).ThenRunning()
}

func TestEndingOfAFlowWithCommandsOfOneName(t *testing.T) {
	t.Parallel()
	payingAll(t, (*saga.Effects).Complete).WhenTimer("later").ThenCompleted().
		WhenReply("pay#1", saga.ReplyRefused).ThenStuck("dead_letter").
		WhenReply("pay#2", saga.ReplyDone).WhenReply("pay#3", saga.ReplyDone).WhenOperator(sagatest.Answer, "").ThenCompleted()
	payingAll(t, (*saga.Effects).Complete).WhenReply("pay#1", saga.ReplyRefused).WhenTimer("later").ThenStuck("dead_letter")
	payingAll(t, (*saga.Effects).Compensated).WhenTimer("later").WhenReply("pay#1", saga.ReplyRefused).ThenCompensated()
	payingAll(t, func(fx *saga.Effects) {
		undoPayments(payees...)(fx)
		fx.Compensated()
	}).WhenTimer("later").ThenSends(releaseStock{}, releaseStock{}, releaseStock{}).
		WhenReply("pay:ann", saga.ReplyFailed).ThenStuck("compensation_failed")
}

func TestEachUndoReversesItsOwnCommand(t *testing.T) {
	t.Parallel()
	toBank := func(effect func(*saga.Effects, string, string, any), items ...string) func(*saga.Effects) {
		return func(fx *saga.Effects) {
			for _, item := range items {
				effect(fx, saga.Item("pay", item), "bank", tell{})
			}
		}
	}
	m, i, sent := startMachine(t, scriptedFlow(toBank((*saga.Effects).Send, payees...), toBank((*saga.Effects).Undo, "bob", "cy", "ann")))
	fx := reactToAll(t, m, i, flow.Input{Now: noon, Timer: "later"})
	for n, intent := range []int{2, 3, 1} {
		do, undo := sent.Commands[intent-1], fx.Commands[n]
		if do.ID != flow.CommandID(i.Ref, "pay", flow.Do, intent) || undo.ID != flow.CommandID(i.Ref, "pay", flow.Undo, n+1) ||
			undo.Undoes != do.ID || !slices.Contains(fx.Closed, do.ID) {
			t.Errorf("got the undo %+v, want one that closes and reverses %+v", undo, do)
		}
	}
}

// Release 0.7 has stored the steps pay#1, pay#2 and pay without items.
func TestStoredCommandsOfOneNameAreHeardAndUndone(t *testing.T) {
	t.Parallel()
	m, i, sent := startMachine(t, scriptedFlow(payAll, undoPayments("ann", "cy"), logReplies))
	for n := range i.Steps {
		i.Steps[n].Item = ""
	}
	fx := reactToAll(t, m, i, replyTo(sent.Commands[0], flow.Reply{State: flow.ReplyDone}),
		replyTo(sent.Commands[1], flow.Reply{State: flow.ReplyRefused}), flow.Input{Now: noon, Timer: "later"})
	if want := []saga.Reply{payReply("", 1, saga.ReplyDone), payReply("", 2, saga.ReplyRefused)}; !slices.Equal(i.Data.(replyLog).Replies, want) {
		t.Errorf("got the replies %+v, want %+v", i.Data, want)
	}
	if len(fx.Commands) != 2 || fx.Commands[0].Undoes != sent.Commands[0].ID || fx.Commands[1].Undoes != sent.Commands[2].ID {
		t.Errorf("got %+v, want the undos of the first and the third command", fx.Commands)
	}
}

func TestEachUndoCallReversesTheCallOfItsItem(t *testing.T) {
	t.Parallel()
	forAll := func(effect func(*saga.Effects, string)) func(*saga.Effects) {
		return func(fx *saga.Effects) {
			for _, payee := range payees {
				effect(fx, saga.Item("charge", payee))
			}
		}
	}
	type call = sagatest.Call
	sagatest.For(t, scriptedFlow(forAll((*saga.Effects).Call), forAll((*saga.Effects).UndoCall), undoableCall())).
		When(orderPlaced{}).ThenSends(call("charge:ann"), call("charge:bob"), call("charge:cy")).
		WhenCallReturns("charge:ann", nil, nil).WhenCallReturns("charge:bob", nil, bus.Refuse("declined", errProvider)).
		WhenTimer("later").ThenSends(call("charge:ann.undo"), call("charge:cy.undo"))
}

func TestResolvedCommandsOfOneNameAreBounded(t *testing.T) {
	t.Parallel()
	sent := len(payees)
	m, i, _ := startMachine(t, scriptedFlow(payAll, func(fx *saga.Effects) { fx.Send(saga.Item("pay", fmt.Sprint(sent)), "bank", tell{}) }))
	for ; sent < 2*saga.MaxItems; sent++ {
		done := flow.Input{Now: noon, Reply: &flow.Reply{State: flow.ReplyDone}, Origin: flow.Origin{Step: "pay", Direction: flow.Do, Intent: sent}}
		for _, in := range []flow.Input{done, {Now: noon, Timer: "later"}} {
			if _, err := m.React(t.Context(), stubPreparer{}, i, in); err != nil {
				t.Fatal(err)
			}
		}
	}
	if len(i.Steps) != saga.MaxItems+3 || i.Step("pay#1") == nil {
		t.Errorf("got %d steps, want %d that are resolved and the 3 that are awaited", len(i.Steps), saga.MaxItems)
	}
}

func TestLateResultResolvesOnlyItsOwnFailure(t *testing.T) {
	t.Parallel()
	sagatest.For(t, scriptedFlow(payAnn, undoPayments("ann"))).Given(orderPlaced{}).WhenTimer("later").ThenSends(releaseStock{}).
		WhenReply("pay.undo#1", saga.ReplyRefused).WhenReply("pay#1", saga.ReplyDone).ThenStuck("compensation_failed")
	sagatest.For(t, scriptedFlow(payAnn, func(fx *saga.Effects) {
		fx.Undo("pay", "ann", releaseStock{})
		fx.Send("pay", "bob", tell{})
	})).Given(orderPlaced{}).WhenTimer("later").ThenSends(releaseStock{}, tell{}).
		WhenReply("pay#2", saga.ReplyRefused).WhenReply("pay.undo#1", saga.ReplyDone).ThenStuck("dead_letter")
}

func TestMigrateAsksAFlowForItsNotifications(t *testing.T) {
	t.Parallel()
	for notifications, asked := range map[*[]string]bool{new([]string): true, {}: false} {
		f := parcelFlow()
		f.Notifications = *notifications
		parts, err := flow.PartsOf(saga.Define(f))
		if err != nil {
			t.Fatal(err)
		}
		if slices.ContainsFunc(parts.Questions, func(q flow.Question) bool { return strings.Contains(q.Remedy, "Notifications") }) != asked {
			t.Errorf("Notifications %#v: got the questions %+v", f.Notifications, parts.Questions)
		}
	}
}
