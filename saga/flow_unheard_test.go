package saga_test

import (
	"slices"
	"testing"

	"github.com/daybook-go/daybook/internal/command/refusals"
	"github.com/daybook-go/daybook/internal/flow"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/sagatest"
)

// giveUpAtOnce reverses the successes so far when a command is refused, and ends the flow.
func giveUpAtOnce(reverse func(fx *saga.Effects, name, to string, payload any)) saga.Reaction[replyLog] {
	return saga.ReactReply(func(s replyLog, r saga.Reply, fx *saga.Effects) replyLog {
		if r.State == saga.ReplyDone {
			return replyLog{append(slices.Clone(s.Replies), r)}
		}
		for _, done := range s.Replies {
			reverse(fx, done.Name, payees[done.Attempt-1], releaseStock{})
		}
		fx.Compensated()
		return s
	})
}

func TestUnheardSuccessReopensACompensatedFlow(t *testing.T) {
	t.Parallel()
	hasty := giveUpAtOnce((*saga.Effects).Undo)
	payingAll(t, nil, hasty).WhenReply("pay#2", saga.ReplyRefused).ThenCompensated().
		WhenReply("pay#1", saga.ReplyDone).WhenReply("pay#3", saga.ReplyDone).ThenStuck("dead_letter").
		WhenOperator(sagatest.Answer, "late_pay:1").ThenStuck("dead_letter").
		WhenOperator(sagatest.Answer, "late_pay").ThenCompensated()

	sagatest.For(t, scriptedFlow(func(fx *saga.Effects) {
		fx.Send("seat", "ann", tell{})
		fx.Send("room", "bob", tell{})
	}, nil, hasty)).Given(orderPlaced{}).WhenReply("room", saga.ReplyRefused).WhenReply("seat", saga.ReplyDone).ThenStuck("dead_letter")

	// This flow learns of a success by its event, which can follow the reply.
	payingAll(t, nil, saga.React(func(_ replyLog, _ saga.Event[shipped], _ *saga.Effects) replyLog {
		return replyLog{[]saga.Reply{payReply(3, saga.ReplyDone)}}
	}), saga.ReactCancel(func(s replyLog, fx *saga.Effects) replyLog {
		if len(s.Replies) > 0 {
			undoPayments("cy")(fx)
		}
		fx.Compensated()
		return s
	})).WhenReply("pay#3", saga.ReplyDone).WhenOperator(sagatest.Cancel, "").WhenCausedBy("pay", shipped{}).ThenStuck("dead_letter")
}

func TestCompensatedFlowWithNothingLeftStaysEnded(t *testing.T) {
	t.Parallel()
	payingAll(t, func(fx *saga.Effects) {
		undoPayments("ann")(fx)
		fx.Send("tell", "ada", tell{})
		fx.Compensated()
	}).WhenTimer("later").ThenSends(releaseStock{}, tell{}).WhenReply("tell", saga.ReplyDone).
		WhenReply("pay#1", saga.ReplyDone).WhenReply("pay#2", saga.ReplyRefused).WhenReply("pay#3", saga.ReplyExpired).ThenCompensated()
}

func TestUnheardSuccessWithoutAnUndoIsASuspicion(t *testing.T) {
	t.Parallel()
	m, i, sent := startMachine(t, scriptedFlow(payAll, nil, giveUpAtOnce((*saga.Effects).Send)))
	var suspected []string
	for n, state := range []flow.ReplyState{flow.ReplyRefused, flow.ReplyDone, flow.ReplyRefused} {
		fx, err := m.React(t.Context(), stubPreparer{}, i, replyTo(sent.Commands[n], flow.Reply{State: state}))
		if err != nil {
			t.Fatal(err)
		}
		suspected = append(suspected, fx.NotUndone...)
	}
	if i.State != flow.Compensated || !slices.Equal(suspected, []string{"pay"}) {
		t.Errorf("got a %s flow and the suspicions %q, want a compensated one and pay", i.State, suspected)
	}
}

func TestIgnoredFailureOfAnUndoIsStuck(t *testing.T) {
	t.Parallel()
	refused := func(reaction saga.Reaction[replyLog]) *sagatest.Scenario {
		return payingAll(t, undoPayments("ann", "bob"), reaction).WhenTimer("later").ThenSends(releaseStock{}, releaseStock{}).
			WhenReply("pay.undo#1", saga.ReplyRefused)
	}
	refused(logReplies).WhenReply("pay.undo#2", saga.ReplyDone).ThenStuck("compensation_failed").
		WhenOperatorIsRefused(sagatest.Retry, "", "mark it as undone").WhenOperator(sagatest.Mark, "").ThenRunning()
	refused(saga.ReactReply(func(s replyLog, _ saga.Reply, fx *saga.Effects) replyLog {
		undoPayments("ann")(fx)
		return s
	})).ThenSends(releaseStock{}).ThenRunning()
}

func TestUndoThatFitsSeveralCommandsIsASuspicion(t *testing.T) {
	t.Parallel()
	payThrice := func(fx *saga.Effects) {
		for range 3 {
			fx.Send("pay", "ann", tell{})
		}
	}
	for _, c := range []struct {
		name      string
		send      func(*saga.Effects)
		timer     bool
		undone    int
		suspected []string
	}{
		{"a refusal undoes the heard command", payThrice, false, 0, []string{"pay"}},
		{"a timer undoes an overdue command", payThrice, true, 2, []string{"pay"}},
		{"the target tells", payAll, true, 0, nil},
	} {
		m, i, sent := startMachine(t, scriptedFlow(c.send, undoPayments("ann"), giveUpAtOnce((*saga.Effects).Undo)))
		cause := replyTo(sent.Commands[1], flow.Reply{State: flow.ReplyRefused})
		if c.timer {
			cause = flow.Input{Now: noon, Timer: "later"}
		}
		fx := reactToAll(t, m, i, replyTo(sent.Commands[0], flow.Reply{State: flow.ReplyDone}), cause)
		if len(fx.Commands) != 1 || fx.Commands[0].Undoes != sent.Commands[c.undone].ID || !slices.Equal(fx.NotUndone, c.suspected) {
			t.Errorf("%s: got %+v and the suspicions %q, want the undo of %s and %q", c.name, fx.Commands, fx.NotUndone, sent.Commands[c.undone].ID, c.suspected)
		}
	}
}

func TestReplacedCommandThatSucceedsAfterTheEndIsASuspicion(t *testing.T) {
	t.Parallel()
	pay := func(fx *saga.Effects) { fx.Send("pay", "ann", tell{}) }
	listen := saga.React(func(s replyLog, _ saga.Event[shipped], _ *saga.Effects) replyLog { return s })
	m, i, first := startMachine(t, scriptedFlow(pay, pay, listen, giveUpAtOnce((*saga.Effects).Undo)))
	second := reactToAll(t, m, i, flow.Input{Now: noon, Timer: "later"})
	fx := reactToAll(t, m, i,
		replyTo(second.Commands[0], flow.Reply{State: flow.ReplyRefused}), replyTo(first.Commands[0], flow.Reply{State: flow.ReplyDone}))
	if i.State != flow.Compensated || !slices.Equal(fx.NotUndone, []string{"pay"}) {
		t.Errorf("got a %s flow and the suspicions %q, want a compensated one and pay", i.State, fx.NotUndone)
	}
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

func TestClosedCommandThatMayHaveBegun(t *testing.T) {
	t.Parallel()
	for effect, want := range map[refusals.Effect]struct{ stuck, suspected bool }{
		refusals.NoEffect: {}, refusals.Unknown: {suspected: true}, refusals.Interrupted: {stuck: true},
	} {
		m, i, sent := startMachine(t, scriptedFlow(payAll, nil, giveUpAtOnce((*saga.Effects).Undo)))
		fx := reactToAll(t, m, i, replyTo(sent.Commands[1], flow.Reply{State: flow.ReplyRefused}),
			replyTo(sent.Commands[0], flow.Reply{State: flow.ReplyRefused, Code: "saga_over", Effect: effect}))
		if stuck, suspected := i.Stuck.Reason != "", len(fx.NotUndone) > 0; stuck != want.stuck || suspected != want.suspected {
			t.Errorf("effect %q: got stuck %t and suspected %t, want %+v", effect, stuck, suspected, want)
		}
	}
}

func TestEndingBetweenTheAttemptsOfACallIsASuspicion(t *testing.T) {
	t.Parallel()
	giveUp := saga.ReactCancel(func(s meter, fx *saga.Effects) meter {
		fx.Compensated()
		return s
	})
	m, i, sent := startMachine(t, meterFlow(nil, reading().WithRetry(saga.Retry{Attempts: 2}), giveUp))
	fx := reactToAll(t, m, i, replyTo(sent.Commands[0], flow.Reply{State: flow.ReplyFailed}), operatorAction(flow.ActionCancel))
	if i.State != flow.Compensated || !slices.Equal(fx.NotUndone, []string{"read"}) {
		t.Errorf("got a %s flow and the suspicions %q, want a compensated one and read", i.State, fx.NotUndone)
	}
}
