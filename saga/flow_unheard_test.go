package saga_test

import (
	"slices"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/command/refusals"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/sagatest"
)

// giveUpAtOnce undoes the successes so far when a command is refused, and ends the flow.
var giveUpAtOnce = saga.ReactReply(func(s replyLog, r saga.Reply, fx *saga.Effects) replyLog {
	if r.State == saga.ReplyDone {
		return replyLog{append(slices.Clone(s.Replies), r)}
	}
	for _, done := range s.Replies {
		fx.Undo(saga.Item(done.Name, done.Item), done.Item, releaseStock{})
	}
	fx.Compensated()
	return s
})

// giveUpAfter returns a reaction to an operator's cancellation.
func giveUpAfter(last func(*saga.Effects)) saga.Reaction[replyLog] {
	return saga.ReactCancel(func(s replyLog, fx *saga.Effects) replyLog {
		last(fx)
		fx.Compensated()
		return s
	})
}

func TestUnheardSuccessReopensACompensatedFlow(t *testing.T) {
	t.Parallel()
	payingAll(t, nil, giveUpAtOnce).WhenReply("pay:bob", saga.ReplyRefused).ThenCompensated().
		WhenReply("pay:ann", saga.ReplyDone).WhenReply("pay:cy", saga.ReplyDone).ThenStuck("dead_letter").
		WhenOperator(sagatest.Answer, "late_pay:ann").ThenStuck("dead_letter").
		WhenOperator(sagatest.Answer, "late_pay:cy").ThenCompensated()

	// No reaction of this flow has an undo.
	sagatest.For(t, scriptedFlow(payAnn, (*saga.Effects).Compensated)).Given(orderPlaced{}).WhenTimer("later").ThenCompensated().
		WhenReply("pay", saga.ReplyDone).ThenStuck("dead_letter").WhenOperator(sagatest.Answer, "late_pay").ThenCompensated()
}

func TestCompensatedHoldsAKnownEffect(t *testing.T) {
	t.Parallel()
	type scenario = *sagatest.Scenario
	listen := saga.React(func(s replyLog, _ saga.Event[shipped], _ *saga.Effects) replyLog { return s })
	succeed := func(s scenario) { s.WhenReply("pay", saga.ReplyDone) }
	for name, run := range map[string]func(scenario){
		"a success": succeed,
		"a failure": func(s scenario) { s.WhenReply("pay", saga.ReplyFailed) },
		"an event":  func(s scenario) { s.WhenCausedBy("pay", shipped{}) },
		"an earlier command of the name": func(s scenario) {
			succeed(s)
			s.WhenTimer("later").ThenSends(tell{}).WhenReply("pay", saga.ReplyRefused)
		},
		"a late success of a replaced command": func(s scenario) {
			s.WhenOperator(sagatest.Refuse, "pay").WhenTimer("later").ThenSends(tell{}).WhenReply("pay", saga.ReplyRefused).WhenReply("pay#1", saga.ReplyDone)
		},
	} {
		t.Run(name, func(t *testing.T) {
			cancelled := func(last func(*saga.Effects)) scenario {
				s := sagatest.For(t, scriptedFlow(payAnn, payAnn, listen, logReplies, giveUpAfter(last))).Given(orderPlaced{})
				run(s)
				return s.WhenOperator(sagatest.Cancel, "")
			}
			cancelled(func(*saga.Effects) {}).ThenStuck("dead_letter").WhenOperator(sagatest.Answer, "").ThenCompensated().
				WhenReply("pay#1", saga.ReplyDone).ThenCompensated()
			cancelled(func(fx *saga.Effects) { fx.NothingToUndo("pay") }).ThenCompensated()
		})
	}
}

func TestCompensatedFlowWithNothingLeftStaysEnded(t *testing.T) {
	t.Parallel()
	payingAll(t, func(fx *saga.Effects) {
		undoPayments("ann")(fx)
		fx.Send("cancel", "ada", tell{})
		fx.Compensated()
	}).WhenTimer("later").ThenSends(releaseStock{}, tell{}).WhenReply("cancel", saga.ReplyDone).
		WhenReply("pay#1", saga.ReplyDone).WhenReply("pay#2", saga.ReplyRefused).WhenReply("pay#3", saga.ReplyExpired).ThenCompensated()

	sagatest.For(t, scriptedFlow(func(fx *saga.Effects) {
		fx.Send(saga.Item("tell", "ann"), "ann", tell{})
		fx.Send(saga.Item("tell", "bob"), "bob", tell{})
	}, (*saga.Effects).Compensated)).Given(orderPlaced{}).
		WhenReply("tell:ann", saga.ReplyDone).WhenTimer("later").WhenReply("tell:bob", saga.ReplyDone).ThenCompensated()
}

func TestFailedUndoIsStuckUnlessTheFlowResolvesIt(t *testing.T) {
	t.Parallel()
	refused := func(react func(*saga.Effects)) *sagatest.Scenario {
		return payingAll(t, undoPayments(payees...), saga.ReactReply(func(s replyLog, r saga.Reply, fx *saga.Effects) replyLog {
			if r.State != saga.ReplyDone {
				react(fx)
			}
			return s
		})).WhenTimer("later").ThenSends(releaseStock{}, releaseStock{}, releaseStock{}).
			WhenReply("pay:bob", saga.ReplyDone).WhenReply("pay:cy", saga.ReplyDone).WhenReply("pay:ann", saga.ReplyRefused)
	}
	refused(func(fx *saga.Effects) { fx.After("later", time.Hour) }).ThenStuck("compensation_failed").
		WhenOperatorIsRefused(sagatest.Retry, "", "mark it as undone").WhenOperator(sagatest.Mark, "").ThenRunning()
	refused((*saga.Effects).Compensated).ThenStuck("compensation_failed").WhenOperator(sagatest.Mark, "").ThenCompensated()
	refused((*saga.Effects).Complete).ThenStuck("compensation_failed")
	refused(func(fx *saga.Effects) { fx.Send(saga.Item("pay", "ann"), "ann", tell{}) }).ThenSends(tell{}).ThenStuck("compensation_failed")
	refused(undoPayments("ann")).ThenSends(releaseStock{}).ThenRunning()
	refused(func(fx *saga.Effects) {
		fx.NothingToUndo(saga.Item("pay", "ann"))
		fx.Compensated()
	}).ThenCompensated()
}

func TestUndoOfAReplacedCommandStaysAwaited(t *testing.T) {
	t.Parallel()
	sagatest.For(t, scriptedFlow(payAnn, func(fx *saga.Effects) {
		fx.Undo("pay", "ann", releaseStock{})
		fx.Send("pay", "bob", tell{})
	}, logReplies)).Given(orderPlaced{}).WhenTimer("later").ThenSends(releaseStock{}, tell{}).
		WhenReply("pay.undo#1", saga.ReplyFailed).ThenStuck("compensation_failed").
		WhenOperator(sagatest.Retry, "").ThenSendsTo("ann", releaseStock{}).WhenReply("pay.undo#1", saga.ReplyDone).ThenRunning()
}

// reactToAll returns the effects of the last input.
func reactToAll(t *testing.T, m flow.Machine, i *flow.Instance, inputs ...flow.Input) (fx flow.Effects) {
	t.Helper()
	for _, in := range inputs {
		var err error
		if fx, err = m.React(t.Context(), stubPreparer{}, i, in); err != nil {
			t.Fatal(err)
		}
	}
	return fx
}

func TestClosedCommandThatMayHaveBegunIsHeld(t *testing.T) {
	t.Parallel()
	for effect, want := range map[refusals.Effect]string{refusals.NoEffect: "", refusals.Unknown: "late_pay:ann", refusals.Interrupted: "late_pay:ann"} {
		m, i, sent := startMachine(t, scriptedFlow(payAll, nil, giveUpAtOnce))
		reactToAll(t, m, i, replyTo(sent.Commands[1], flow.Reply{State: flow.ReplyRefused}),
			replyTo(sent.Commands[0], flow.Reply{State: flow.ReplyRefused, Code: "saga_over", Effect: effect}))
		if i.Stuck.Step != want {
			t.Errorf("effect %q: got %+v, want an instance that is stuck at %q", effect, i.Stuck, want)
		}
	}
}

func TestEndingBetweenTheAttemptsOfACallIsHeld(t *testing.T) {
	t.Parallel()
	called(t, (*saga.Effects).Compensated, reading().WithRetry(saga.Retry{Attempts: 2})).WhenReply("read", saga.ReplyFailed).
		When(meterPaid).ThenStuck("dead_letter").WhenOperator(sagatest.Answer, "late_read").ThenCompensated()
}

func TestUndoOfTheLatestCallLeavesTheEarlierOnes(t *testing.T) {
	t.Parallel()
	called(t, func(fx *saga.Effects) {
		fx.UndoCall("read")
		fx.Compensated()
	}, reading()).WhenCallReturns("read", "a", nil).After(time.Hour).ThenSends(readCall).
		When(meterPaid).ThenSends(readUndo).WhenReply("read", saga.ReplyDone).ThenStuck("dead_letter").
		WhenOperator(sagatest.Answer, "late_read:earlier").ThenCompensated()
}
