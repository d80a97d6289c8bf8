package saga_test

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/sagatest"
)

// parcel is the state of a flow that asks carriers in turn until one accepts.
type parcel struct {
	Order   string
	Asked   int
	Ends    int
	Reminds int
}

func startParcel(e saga.Event[orderPlaced]) parcel { return parcel{Order: e.Stream.ID} }

func (p parcel) ask(fx *saga.Effects) parcel {
	p.Asked++
	fx.Send("ask", p.Order, handOver{})
	fx.After("remind", time.Minute)
	return p
}

func (p parcel) placed(_ saga.Event[orderPlaced], fx *saga.Effects) parcel { return p.ask(fx) }

func (p parcel) refused(_ saga.Event[noCarrier], fx *saga.Effects) parcel {
	if fx.Command() != "ask" {
		panic("caused by " + fx.Command())
	}
	fx.NothingToUndo("ask")
	if p.Asked == 3 {
		fx.Cancel("remind")
		fx.Compensated()
		return p
	}
	return p.ask(fx)
}

func (p parcel) shipped(_ saga.Event[shipped], fx *saga.Effects) parcel {
	fx.Complete()
	return p
}

func (p parcel) paidBack(_ saga.Event[paymentTaken], fx *saga.Effects) parcel {
	fx.Undo("ask", p.Order, releaseStock{})
	return p
}

func (p parcel) remind(fx *saga.Effects) parcel {
	p.Reminds++
	fx.Send("tell", "ada", tell{})
	return p
}

func (p parcel) reply(r saga.Reply, fx *saga.Effects) parcel {
	p.Ends++
	switch {
	case r.Undo && r.State == saga.ReplyDone:
		fx.Compensated()
	case r.Name == "ask" && r.State != saga.ReplyDone:
		fx.Stuck("ask", r.Reason)
	}
	return p
}

func (p parcel) cancel(fx *saga.Effects) parcel {
	fx.Undo("ask", p.Order, releaseStock{})
	return p
}

func parcelFlow() saga.Flow[parcel] {
	return saga.Flow[parcel]{
		Name: "parcel", Version: 1, Events: shopEvents, Start: saga.StartOn(startParcel), Notifications: []string{"tell"},
		Reactions: []saga.Reaction[parcel]{
			saga.React(parcel.placed), saga.React(parcel.refused), saga.React(parcel.shipped),
			saga.ReactKey(payment, parcel.paidBack), saga.ReactTimer("remind", parcel.remind),
			saga.ReactReply(parcel.reply), saga.ReactCancel(parcel.cancel),
		},
	}
}

var parcelDefinition = saga.Define(parcelFlow())

func askedCarrier(t *testing.T, d saga.Definition) *sagatest.Scenario {
	t.Helper()
	return sagatest.For(t, d).In("order-812").When(orderPlaced{}).ThenSends(handOver{})
}

func TestFlows(t *testing.T) {
	t.Parallel()
	askedCarrier(t, parcelDefinition).ThenAwaits("an answer to ask (handOver to 812)").
		When(shipped{}).ThenNothing().ThenCompleted().
		When(noCarrier{}).ThenNothing().ThenCompleted()
	askedCarrier(t, parcelDefinition).
		After(time.Minute).ThenSends(tell{}).
		WhenReply("tell", saga.ReplyDone).ThenNothing().
		WhenCausedBy("ask", noCarrier{}).ThenSends(handOver{}).
		WhenCausedBy("ask", noCarrier{}).ThenSends(handOver{}).
		ThenState(parcel{Order: "812", Asked: 3, Ends: 1, Reminds: 1}).
		WhenCausedBy("ask", noCarrier{}).ThenNothing().ThenCompensated().
		After(time.Hour).ThenNothing()
	askedCarrier(t, parcelDefinition).When(paymentTaken{Order: "812"}).ThenSends(releaseStock{}).ThenRunning().ThenAwaits("ask to be undone").
		WhenReply("ask", saga.ReplyDone).ThenCompensated()
	askedCarrier(t, parcelDefinition).When(orderPlaced{}).ThenNothing().ThenHolds(orderPlaced{})
}

func TestStuckFlow(t *testing.T) {
	t.Parallel()
	askedCarrier(t, parcelDefinition).WhenReply("ask", saga.ReplyRefused, "closed").ThenStuck("dead_letter").ThenAwaits("an operator to decide").
		WhenOperatorIsRefused(sagatest.Retry, "ask", "only a reaction can send a new one").
		WhenOperator(sagatest.Cancel, "").ThenSends(releaseStock{}).ThenRunning().
		WhenOperator(sagatest.Retry, "ask").ThenSends(releaseStock{}).
		WhenOperator(sagatest.Mark, "ask").ThenCompensated().
		WhenOperatorIsRefused(sagatest.Cancel, "", "is compensated")
	// Without a ReactReply, a failed command makes the instance stuck.
	f := parcelFlow()
	f.Reactions = append(f.Reactions[:5:5], saga.ReactTimer("other", func(p parcel, fx *saga.Effects) parcel { return p }))
	d := saga.Define(f)
	askedCarrier(t, d).WhenOperatorIsRefused(sagatest.Cancel, "", "has no ReactCancel").
		WhenOperator(sagatest.Retry, "ask").ThenSends(handOver{}).
		WhenReply("ask", saga.ReplyDone).ThenRunning().
		When(paymentTaken{Order: "812"}).ThenSends(releaseStock{}).
		WhenReply("ask", saga.ReplyFailed, "gone").ThenStuck("compensation_failed").
		WhenOperator(sagatest.Mark, "ask").ThenRunning()
	askedCarrier(t, d).WhenReply("ask", saga.ReplyExpired).ThenStuck("dead_letter").
		WhenOperatorIsRefused(sagatest.Answer, "tell", "no such command").
		WhenOperatorIsRefused(sagatest.Mark, "ask", "use another action").
		WhenOperator(sagatest.Answer, "ask").ThenRunning()
}

// replyLog is a state that records the replies that its flow received.
type replyLog struct{ Replies []saga.Reply }

// A flow never receives the result of a replaced command as if it belonged to the replacement.
func TestFlowRepliesToReplacedCommands(t *testing.T) {
	t.Parallel()
	send := func(s replyLog, _ saga.Event[orderPlaced], fx *saga.Effects) replyLog {
		fx.Send("ask", "", tell{})
		return s
	}
	m, i, _ := startMachine(t, saga.Define(saga.Flow[replyLog]{
		Name: "f", Version: 1, Events: shopEvents, Start: saga.StartOn(func(saga.Event[orderPlaced]) replyLog { return replyLog{} }),
		Reactions: []saga.Reaction[replyLog]{
			saga.React(send),
			saga.ReactKey(payment, func(s replyLog, _ saga.Event[paymentTaken], fx *saga.Effects) replyLog {
				fx.Send("ask", "", tell{})
				return s
			}),
			saga.ReactCancel(func(s replyLog, fx *saga.Effects) replyLog { fx.Undo("ask", "", tell{}); return s }),
			saga.ReactReply(func(s replyLog, r saga.Reply, _ *saga.Effects) replyLog { s.Replies = append(s.Replies, r); return s }),
		},
	}))
	react := func(in flow.Input) flow.Effects {
		t.Helper()
		in.Now = noon
		fx, err := m.React(t.Context(), stubPreparer{}, i, in)
		if err != nil {
			t.Fatal(err)
		}
		return fx
	}
	reply := func(direction flow.Direction, attempt int, state saga.ReplyState, want ...saga.Reply) {
		t.Helper()
		i.Data = replyLog{}
		fx := react(flow.Input{Reply: &flow.Reply{State: state}, Origin: flow.Origin{Step: "ask", Direction: direction, Intent: attempt}})
		if got := i.Data.(replyLog).Replies; !slices.Equal(got, want) {
			t.Errorf("%s %d %s: got replies %+v, want %+v", direction, attempt, state, got, want)
		}
		if len(want) == 0 && fx.Ignored != 1 {
			t.Errorf("%s %d %s: the reply was not counted as ignored", direction, attempt, state)
		}
	}
	again := event(t, paymentTaken{Order: "812"})
	again.ByKey = true
	i.Step("ask").Answered = true // by an event
	react(again)                  // ask 2
	reply(flow.Do, 1, saga.ReplyRefused)
	reply(flow.Do, 1, saga.ReplyDone, saga.Reply{Name: "ask", Attempt: 1, Late: true, State: saga.ReplyDone})
	if s := i.Step("ask"); s.State != flow.Waiting || s.Carried {
		t.Errorf("after the first command's reply, the second is %s with Carried %v; want waiting and false", s.State, s.Carried)
	}
	reply(flow.Do, 2, saga.ReplyRefused, saga.Reply{Name: "ask", Attempt: 2, State: saga.ReplyRefused})
	reply(flow.Do, 2, saga.ReplyDone, saga.Reply{Name: "ask", Attempt: 2, Late: true, State: saga.ReplyDone})
	reply(flow.Do, 2, saga.ReplyDone)
	react(again) // ask 3
	cancel := flow.Input{Action: &flow.Action{Name: flow.ActionCancel, Actor: "ada", Reason: "test"}}
	react(cancel)
	reply(flow.Do, 3, saga.ReplyExpired) // ignored, because its undo was sent
	react(again)                         // ask 4
	reply(flow.Undo, 1, saga.ReplyRefused, saga.Reply{Name: "ask", Undo: true, Attempt: 1, Late: true, State: saga.ReplyRefused})
	react(cancel)
	reply(flow.Undo, 2, saga.ReplyFailed, saga.Reply{Name: "ask", Undo: true, Attempt: 2, State: saga.ReplyFailed})
	reply(flow.Undo, 2, saga.ReplyFailed)
	reply(flow.Undo, 2, saga.ReplyDone, saga.Reply{Name: "ask", Undo: true, Attempt: 2, Late: true, State: saga.ReplyDone})
	reply(flow.Undo, 2, saga.ReplyDone)
	if s := i.Step("ask"); s.State != flow.Undone {
		t.Errorf("got step state %s, want undone", s.State)
	}
}

func TestFlowNotesCancelOfUnknownTimer(t *testing.T) {
	t.Parallel()
	f := parcelFlow()
	f.Reactions = []saga.Reaction[parcel]{
		saga.React(func(p parcel, _ saga.Event[orderPlaced], fx *saga.Effects) parcel {
			fx.Cancel("remind") // not noted, because this timer could be set
			fx.Cancel("remnid")
			return p
		}), saga.ReactTimer("remind", parcel.remind),
	}
	_, _, fx := startMachine(t, saga.Define(f))
	if n := len(fx.History); n != 2 || fx.History[1].Kind != "ignored" || !strings.Contains(fx.History[1].Text, `cancel timer "remnid": it is not set`) {
		t.Errorf("got history %+v, want one ignored entry for the misspelled timer", fx.History)
	}
}

func TestFlowAnsweredByOperator(t *testing.T) {
	t.Parallel()
	m, i, fx := startMachine(t, parcelDefinition)
	if len(fx.Commands) != 1 || fx.Timers[0].Name != "remind" {
		t.Fatalf("got effects %+v, want one command and the timer remind", fx)
	}
	in := flow.Input{Now: noon, Action: &flow.Action{Name: flow.ActionAnswer, Step: "ask", Event: event(t, shipped{}).Event, Actor: "ada", Reason: "seen"}}
	fx, err := m.React(t.Context(), stubPreparer{}, i, in)
	if err != nil || i.State != flow.Completed || !fx.CancelAll || len(fx.Closed) != 1 {
		t.Errorf("got error %v, state %s, effects %+v; want a completed instance with its command closed", err, i.State, fx)
	}
}

func TestFlowRejectsInvalidEffects(t *testing.T) {
	t.Parallel()
	for text, react := range map[string]func(fx *saga.Effects){
		"nothing reacts to it":      func(fx *saga.Effects) { fx.After("never", 1) },
		"no such command was sent":  func(fx *saga.Effects) { fx.Undo("never", "", tell{}) },
		`command "Not A Name"`:      func(fx *saga.Effects) { fx.Send("Not A Name", "", tell{}) },
		`NothingToUndo "never"`:     func(fx *saga.Effects) { fx.NothingToUndo("never") },
		"not printable":             func(fx *saga.Effects) { fx.Send(saga.Item("tell", "a\nb"), "", tell{}) },
		`command "completed"`:       func(fx *saga.Effects) { fx.Stuck("completed", "") },
		"prepare saga_test.tell of": func(fx *saga.Effects) { fx.Send("tell", "", tell{}) },
	} {
		d := saga.Define(saga.Flow[parcel]{
			Name: "f", Version: 1, Events: shopEvents, Start: saga.StartOn(startParcel),
			Reactions: []saga.Reaction[parcel]{
				saga.React(func(p parcel, _ saga.Event[orderPlaced], fx *saga.Effects) parcel { react(fx); return p }),
			},
		})
		parts, err := flow.PartsOf(d)
		if err != nil {
			t.Fatal(err)
		}
		_, _, err = parts.Machine.Begin(t.Context(), stubPreparer{errors.New("unknown")}, flow.Ref{Saga: "f", Key: "1", Run: 1}, event(t, orderPlaced{}))
		if err == nil || !strings.Contains(err.Error(), text) {
			t.Errorf("want %q in the error, got %v", text, err)
		}
	}
}

var cancelUnpaid = saga.After("cancel-unpaid", 15*time.Minute, shopEvents,
	saga.When(func(e saga.Event[orderPlaced]) (string, cancelOrder) { return e.Stream.ID, cancelOrder{"not paid"} }),
	saga.Unless(payment))

func unpaid(t *testing.T) *sagatest.Scenario {
	t.Helper()
	return sagatest.For(t, cancelUnpaid).In("order-812").When(orderPlaced{}).ThenNothing()
}

func TestDelayedCommandSuccessClearsStuck(t *testing.T) {
	t.Parallel()
	m, i, fx := startMachine(t, cancelUnpaid)
	timer := fx.Timers[0].Name
	attempt := func(n int, state flow.ReplyState) {
		t.Helper()
		for _, in := range []flow.Input{
			{Timer: timer},
			{Reply: &flow.Reply{State: state}, Origin: flow.Origin{Step: "send", Direction: flow.Do, Intent: 1}}, // it keeps its ID
		} {
			in.Now = noon.Add(time.Duration(n) * time.Hour)
			if _, err := m.React(t.Context(), stubPreparer{}, i, in); err != nil {
				t.Fatal(err)
			}
		}
		timer = "send" + flow.RetryTimer
	}
	for n := 1; n <= 5; n++ {
		attempt(n, flow.ReplyFailed)
	}
	stuck := i.Stuck.Reason
	if attempt(6, flow.ReplyDone); stuck != flow.DeadLetter || i.State != flow.Completed || i.Stuck.Reason != "" {
		t.Errorf("got stuck reason %q, then state %s and reason %q; want dead_letter, then completed and none", stuck, i.State, i.Stuck.Reason)
	}
}

func TestDelayedCommands(t *testing.T) {
	t.Parallel()
	unpaid(t).ThenAwaits("the time to send cancelOrder to 812").
		After(15*time.Minute-1).ThenNothing().ThenRunning().
		After(1).ThenSendsTo("812", cancelOrder{"not paid"}).
		When(paymentTaken{Order: "812"}).ThenNothing().ThenRunning().
		WhenReply("send", saga.ReplyDone).ThenCompleted().
		When(orderPlaced{}).ThenNothing().ThenRunning()
	unpaid(t).When(paymentTaken{Order: "812"}).ThenNothing().ThenCompleted().After(time.Hour).ThenNothing()
	unpaid(t).When(orderPlaced{}).ThenNothing().ThenHolds(orderPlaced{}).After(15*time.Minute).ThenSends(cancelOrder{"not paid"}).
		WhenReply("send", saga.ReplyFailed).ThenNothing().ThenAwaits("the next attempt").
		After(time.Minute).ThenSends(cancelOrder{"not paid"}).
		WhenReply("send", saga.ReplyRefused, "it is paid").ThenCompleted()
	unpaid(t).WhenOperator(sagatest.Cancel, "").ThenCompleted().WhenOperatorIsRefused(sagatest.Cancel, "", "the instance has ended")
	unpaid(t).WhenOperator(sagatest.Retry, "").ThenSends(cancelOrder{"not paid"}).
		WhenOperatorIsRefused(sagatest.Cancel, "", "does not apply").
		WhenOperator(sagatest.Retry, "").ThenSends(cancelOrder{"not paid"}).
		WhenOperator(sagatest.Answer, "send").ThenCompleted()
}

func TestDelayCountsFromEvent(t *testing.T) {
	t.Parallel()
	_, i, fx := startMachine(t, cancelUnpaid)
	if timer := fx.Timers[0]; timer.After != 15*time.Minute || !timer.From.Equal(noon.Truncate(time.Microsecond)) {
		t.Errorf("got timer %+v, want 15m after the event", timer)
	}
	if i.Key != "812" {
		t.Errorf("got key %q, want 812", i.Key)
	}
}

var spreadUnpaid = saga.After("cancel-unpaid", 15*time.Minute, shopEvents,
	saga.When(func(e saga.Event[orderPlaced]) (string, cancelOrder) { return e.Stream.ID, cancelOrder{"not paid"} }),
	saga.Unless(payment), saga.Spread(10*time.Minute))

func TestDelaysAreSpread(t *testing.T) {
	t.Parallel()
	_, _, fx := startMachine(t, spreadUnpaid)
	if timer := fx.Timers[0]; timer.After != 15*time.Minute || timer.Spread != 10*time.Minute {
		t.Errorf("got timer %+v, want 15m with a spread of 10m", timer)
	}
	sagatest.For(t, spreadUnpaid).In("order-812").When(orderPlaced{}).ThenNothing().
		After(25*time.Minute-1).ThenNothing().After(1).ThenSendsTo("812", cancelOrder{"not paid"})
}

func TestReactors(t *testing.T) {
	t.Parallel()
	d := saga.NewReactor("thanks", shopEvents,
		saga.When(func(e saga.Event[shipped]) (string, tell) { return e.Stream.ID, tell{} }),
		saga.WhenEach(func(e saga.Event[orderPlaced], send func(string, any)) {
			for range e.Payload.Cents {
				send("", invoice{})
			}
		}))
	sagatest.For(t, d).In("order-812").When(shipped{}).ThenSendsTo("812", tell{}).
		When(orderPlaced{"ada", 2}).ThenSends(invoice{}, invoice{}).
		When(orderPlaced{"ada", 0}).ThenNothing()
	parts, err := flow.PartsOf(d)
	if err != nil {
		t.Fatal(err)
	}
	in := event(t, orderPlaced{"ada", 2})
	commands, err := parts.Reactor.Commands(t.Context(), stubPreparer{}, flow.EventPart{Event: in.Event, Payload: in.Payload})
	if err != nil || len(commands) != 2 || commands[1].ID != flow.ReactorCommandID("thanks", in.Event.ID, 1) || commands[0].ID == commands[1].ID {
		t.Errorf("got error %v and commands %+v, want two commands with distinct derived IDs", err, commands)
	}
	if _, err := parts.Reactor.Commands(t.Context(), stubPreparer{errors.New("unknown")}, flow.EventPart{Event: in.Event, Payload: in.Payload}); err == nil {
		t.Error("got no error for a command that cannot be prepared")
	}
}

func TestScenarioFindsAnOverdueAnswer(t *testing.T) {
	t.Parallel()
	askedCarrier(t, parcelDefinition).After(time.Hour + time.Second).ThenSends(tell{}).ThenStuck("reply_overdue")
}
