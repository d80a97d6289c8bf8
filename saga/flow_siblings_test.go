package saga_test

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/command/refusals"
	"github.com/daybook-go/daybook/internal/flow"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/sagatest"
)

var payees = []string{"ann", "bob", "cy"}

// scriptedFlow calls first at its start, and later for the timer of that name.
func scriptedFlow(first, later func(*saga.Effects), more ...saga.Reaction[replyLog]) saga.Definition {
	return saga.Define(saga.Flow[replyLog]{
		Name: "payout", Version: 1, Events: shopEvents, Start: saga.StartOn(func(saga.Event[orderPlaced]) replyLog { return replyLog{} }),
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
		fx.Send("pay", to, tell{})
	}
}

func undoPayments(targets ...string) func(*saga.Effects) {
	return func(fx *saga.Effects) {
		for _, to := range targets {
			fx.Undo("pay", to, releaseStock{})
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

func payReply(attempt int, state saga.ReplyState) saga.Reply {
	return saga.Reply{Name: "pay", Attempt: attempt, State: state}
}

func TestFlowHearsEachCommandOfOneName(t *testing.T) {
	t.Parallel()
	payingAll(t, nil, logReplies).WhenReply("pay#1", saga.ReplyRefused).WhenReply("pay", saga.ReplyDone).WhenReply("pay", saga.ReplyFailed).
		ThenState(replyLog{[]saga.Reply{payReply(1, saga.ReplyRefused), payReply(3, saga.ReplyDone), payReply(2, saga.ReplyFailed)}})

	// A later reaction replaces only the command with its target.
	payingAll(t, func(fx *saga.Effects) { fx.Send("pay", "bob", tell{}) }, logReplies).WhenTimer("later").ThenSends(tell{}).
		WhenReply("pay#2", saga.ReplyRefused).WhenReply("pay#3", saga.ReplyRefused).WhenReply("pay", saga.ReplyDone).
		ThenState(replyLog{[]saga.Reply{payReply(3, saga.ReplyRefused), payReply(4, saga.ReplyDone)}})

	// Nor does an undo silence the others.
	payingAll(t, undoPayments("ann"), logReplies).WhenTimer("later").ThenSends(releaseStock{}).WhenReply("pay#3", saga.ReplyRefused).
		ThenState(replyLog{[]saga.Reply{payReply(3, saga.ReplyRefused)}})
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
		WhenReply("pay:2", saga.ReplyFailed).ThenStuck("compensation_failed")
}

// The commands keep the names and IDs by which earlier releases know them.
func TestEachUndoReversesItsOwnCommand(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		targets []string
		want    []int
	}{
		{payees, []int{1, 2, 3}},
		{[]string{"bob", "bob"}, []int{2, 2}},
		{[]string{"bank", "bank", "bank"}, []int{3, 2, 1}},
	} {
		m, i, sent := startMachine(t, scriptedFlow(payAll, undoPayments(c.targets...)))
		fx, err := m.React(t.Context(), stubPreparer{}, i, flow.Input{Now: noon, Timer: "later"})
		if err != nil {
			t.Fatal(err)
		}
		for n, intent := range c.want {
			do, undo := sent.Commands[intent-1], fx.Commands[n]
			if do.Step != "pay" || do.ID != flow.CommandID(i.Ref, "pay", flow.Do, intent) || undo.ID != flow.CommandID(i.Ref, "pay", flow.Undo, n+1) ||
				undo.Undoes != do.ID || !slices.Contains(fx.Closed, do.ID) {
				t.Errorf("%v: got the undo %+v, want one that closes and reverses %+v", c.targets, undo, do)
			}
		}
	}
}

// The flow sends the first undo of the name in either case, but only after a failure is it that of the command itself.
func TestRefusalAfterAnEffectAmongCommandsOfOneName(t *testing.T) {
	t.Parallel()
	m, i, sent := startMachine(t, scriptedFlow(payAll, nil, saga.ReactReply(func(s replyLog, r saga.Reply, fx *saga.Effects) replyLog {
		fx.Undo(r.Name, "bank", releaseStock{})
		return s
	})))
	refusal := replyTo(sent.Commands[0], flow.Reply{State: flow.ReplyRefused, Effect: refusals.Possible})
	fx, err := m.React(t.Context(), stubPreparer{}, i, refusal)
	if err != nil || len(fx.Commands) != 1 || fx.Commands[0].Undoes != sent.Commands[0].ID {
		t.Errorf("got %+v and %v, want the undo of the refused command", fx.Commands, err)
	}
}

func TestEachUndoCallReversesAnotherCall(t *testing.T) {
	t.Parallel()
	thrice := func(effect func(*saga.Effects, string)) func(*saga.Effects) {
		return func(fx *saga.Effects) {
			for range 3 {
				effect(fx, "charge")
			}
		}
	}
	call := func(context.Context, replyLog, saga.Invocation) (struct{}, error) { return struct{}{}, nil }
	def := scriptedFlow(thrice((*saga.Effects).Call), thrice((*saga.Effects).UndoCall), saga.ReactCall("charge", call, nil).WithUndo(saga.Call(call, nil)))
	sagatest.For(t, def).Given(orderPlaced{}).WhenCallReturns("charge:2", nil, bus.Refuse("declined", errProvider)).
		WhenTimer("later").ThenSends(sagatest.Call("charge:3.undo"), sagatest.Call("charge.undo"))
}

func TestResolvedCommandsOfOneNameAreBounded(t *testing.T) {
	t.Parallel()
	sent := len(payees)
	m, i, _ := startMachine(t, scriptedFlow(payAll, func(fx *saga.Effects) { fx.Send("pay", fmt.Sprint(sent), tell{}) }))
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
	payAnn := func(fx *saga.Effects) { fx.Send("pay", "ann", tell{}) }
	sagatest.For(t, scriptedFlow(payAnn, undoPayments("ann"))).Given(orderPlaced{}).WhenTimer("later").ThenSends(releaseStock{}).
		WhenReply("pay.undo#1", saga.ReplyRefused).WhenReply("pay#1", saga.ReplyDone).ThenStuck("compensation_failed")
	sagatest.For(t, scriptedFlow(payAnn, func(fx *saga.Effects) {
		fx.Undo("pay", "ann", releaseStock{})
		fx.Send("pay", "bob", tell{})
	})).Given(orderPlaced{}).WhenTimer("later").ThenSends(releaseStock{}, tell{}).
		WhenReply("pay#2", saga.ReplyRefused).WhenReply("pay.undo#1", saga.ReplyDone).ThenStuck("dead_letter")
}
