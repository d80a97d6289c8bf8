package saga_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/sagatest"
)

type (
	saleOpened   struct{}
	saleSettled  struct{}
	saleDeclined struct{}
	saleTimedOut struct{}
	saleCommand  struct{}
	saleReceipt  struct{ ID string }
	sale         struct {
		Receipts string
		Settled  int
	}
	saleStep = saga.Step[sale]
)

var (
	saleEvents = eventstore.NewCatalog(eventstore.TypeOf[saleOpened]("sale.opened"), eventstore.TypeOf[saleSettled]("sale.settled"),
		eventstore.TypeOf[saleDeclined]("sale.declined"), eventstore.TypeOf[saleTimedOut]("sale.timed-out"))
	errProvider = errors.New("provider error")

	chargeCall = saga.Call(returns[saleReceipt], func(s sale, r saleReceipt) sale { s.Receipts += r.ID; return s })
	plainCall  = saga.Call(returns[struct{}], nil)
	plainSend  = saga.Send(func(sale) (string, saleCommand) { return "1", saleCommand{} })
	shipStep   = saleStep{Name: "ship", Do: plainCall, Pivot: true}
)

func returns[R any](context.Context, sale, saga.Invocation) (result R, err error) { return result, nil }

func saleProcess(steps ...saleStep) saga.Process[sale] {
	return saga.Process[sale]{
		Name: "sale", Version: 1, Events: saleEvents, Steps: steps,
		Start: saga.StartOn(func(saga.Event[saleOpened]) sale { return sale{} }),
	}
}

// withWebhook makes a step wait for the provider's events.
func withWebhook(s saleStep) saleStep {
	s.Succeeded = []saga.Answer[sale]{saga.On(func(s sale, _ saga.Event[saleSettled]) sale { s.Settled++; return s })}
	s.Refused = []saga.Answer[sale]{saga.On(func(s sale, _ saga.Event[saleDeclined]) sale { return s })}
	s.Failed = []saga.Answer[sale]{saga.On(func(s sale, _ saga.Event[saleTimedOut]) sale { return s })}
	return s
}

func TestCallScenarios(t *testing.T) {
	t.Parallel()
	const charge, refund, ship = sagatest.Call("charge"), sagatest.Call("charge.undo"), sagatest.Call("ship")
	step := saleStep{Name: "charge", Do: chargeCall, Undo: plainCall, Deadline: time.Hour, Retry: saga.Retry{Attempts: 10}}
	start := func(t *testing.T, first saleStep) *sagatest.Scenario {
		return sagatest.For(t, saga.Define(saleProcess(first, shipStep))).When(saleOpened{}).ThenSends(charge)
	}
	receipt := saleReceipt{"r1"}
	t.Run("a result is folded once", func(t *testing.T) {
		start(t, step).ThenAwaits("the result of charge (call with key ").
			WhenCallReturns("charge", receipt, nil).ThenSends(ship).
			WhenCallReturns("charge", receipt, nil).ThenNothing().
			WhenCallReturns("ship", nil, nil).ThenCompleted().ThenState(sale{Receipts: "r1"})
	})
	t.Run("a refusal is not undone", func(t *testing.T) {
		step := step
		step.OnRefusal = func(s sale, code string) sale { s.Receipts += code; return s }
		start(t, step).WhenCallReturns("charge", nil, bus.Refuse("declined", errProvider)).ThenNothing().ThenCompensated().
			WhenCallReturns("charge", nil, bus.Refuse("duplicate", errProvider)).ThenState(sale{Receipts: "declined"})
	})
	for name, err := range map[string]error{"a permanent failure": bus.Permanent(errProvider), "the last attempt": errProvider} {
		t.Run(name+" is undone and not retried", func(t *testing.T) {
			start(t, step).WhenCallReturns("charge", nil, err).ThenCompensates("charge").ThenCompensated()
		})
	}
	t.Run("a permanent failure of an undo is stuck", func(t *testing.T) {
		start(t, step).WhenDeadline("charge").ThenSends(refund).
			WhenCallReturns("charge", nil, bus.Permanent(errProvider)).ThenStuck("compensation_failed").After(time.Hour).ThenNothing()
	})
	t.Run("a permanent failure of the final call is stuck", func(t *testing.T) {
		p := saleProcess(shipStep)
		p.Completed = plainCall
		sagatest.For(t, saga.Define(p)).Given(saleOpened{}).WhenCallReturns("ship", nil, nil).ThenSends(sagatest.Call("completed")).
			WhenCallReturns("completed", nil, bus.Permanent(errProvider)).ThenStuck("dead_letter").After(time.Hour).ThenNothing().
			WhenOperator(sagatest.Retry, "completed").ThenCompleted()
	})
	t.Run("the step waits for the result after its webhook", func(t *testing.T) {
		start(t, withWebhook(step)).When(saleSettled{}).When(saleSettled{}).When(saleDeclined{}).ThenNothing().
			WhenCallReturns("charge", receipt, nil).ThenSends(ship).ThenState(sale{"r1", 1})
	})
	t.Run("the step waits for its webhook after the result", func(t *testing.T) {
		start(t, withWebhook(step)).WhenCallReturns("charge", receipt, nil).ThenNothing().ThenAwaits("an answer to charge").
			When(saleSettled{}).ThenSends(ship).ThenState(sale{"r1", 1})
	})
	t.Run("a refusal after the webhook is undone", func(t *testing.T) {
		start(t, withWebhook(step)).When(saleSettled{}).
			WhenCallReturns("charge", nil, bus.Refuse("declined", errProvider)).ThenCompensates("charge").ThenCompensated()
	})
	t.Run("an operator cannot skip the fold", func(t *testing.T) {
		start(t, step).WhenOperatorIsRefused(sagatest.Answer, "charge", `pass the event type "result"`)
	})
	t.Run("a group makes its calls together", func(t *testing.T) {
		group := saleStep{Name: "both", Together: []saleStep{step, {Name: "tip", Do: chargeCall, Undo: plainCall}}}
		sagatest.For(t, saga.Define(saleProcess(group, shipStep))).When(saleOpened{}).ThenSends(charge, sagatest.Call("tip")).
			WhenCallReturns("tip", saleReceipt{"r2"}, nil).WhenCallReturns("charge", receipt, nil).ThenSends(ship).
			ThenState(sale{Receipts: "r2r1"})
	})
	t.Run("a permanent failure of a delayed command is stuck", func(t *testing.T) {
		def := saga.After("remind", time.Hour, saleEvents, saga.When(func(saga.Event[saleOpened]) (string, saleCommand) { return "1", saleCommand{} }), saga.Cancel{})
		d := drive(t, def)
		d.feed(replyTo(d.feed(flow.Input{Timer: "due"}), flow.Reply{State: flow.ReplyFailed, Code: flow.CodePermanent}))
		if c := d.feed(flow.Input{Timer: "send/retry"}); c.Intent != 1 || d.i.Stuck.Reason != flow.DeadLetter {
			t.Errorf("got intent %d and %+v, want a stuck instance without a retry", c.Intent, d.i.Stuck)
		}
	})
	t.Run("CallOn", func(t *testing.T) {
		def := saga.CallOn("mail", saleEvents, func(context.Context, saga.Event[saleSettled], saga.Invocation) error { return nil })
		sagatest.For(t, def).When(saleOpened{}).ThenNothing().When(saleSettled{}).ThenSends(sagatest.Call("mail"))
		if got := def.Diagram(); !strings.Contains(got, `e1 --> c["call"]`) {
			t.Errorf("the diagram lacks the call:\n%s", got)
		}
	})
}

// callDriver feeds inputs to one instance, and records its commands.
type callDriver struct {
	t     *testing.T
	parts flow.Parts
	i     *flow.Instance
	sent  []flow.Command
}

func (*callDriver) Prepare(_ context.Context, to string, payload any) (flow.Command, error) {
	if r, ok := payload.(flow.CallRequest); ok {
		return flow.Command{Type: r.Type, Target: flow.CallTarget(r.Seed.String(), r.Item), Data: r.Data}, nil
	}
	return flow.Command{Target: to}, nil
}

func driveSale(t *testing.T, p saga.Process[sale]) *callDriver { return drive(t, saga.Define(p)) }

func drive(t *testing.T, def saga.Definition) *callDriver {
	t.Helper()
	parts, err := flow.PartsOf(def)
	if err != nil {
		t.Fatal(err)
	}
	d := &callDriver{t: t, parts: parts}
	in := flow.Input{Event: &eventstore.RecordedEvent{EventData: eventstore.EventData{ID: uuid.New(), Type: "sale.opened"}}, Payload: saleOpened{}}
	i, fx, err := parts.Machine.Begin(t.Context(), d, flow.Ref{Saga: "sale", Key: "1", Run: 1}, in)
	if err != nil {
		t.Fatal(err)
	}
	d.i, d.sent = i, fx.Commands
	return d
}

func (d *callDriver) try(in flow.Input) error {
	fx, err := d.parts.Machine.React(d.t.Context(), d, d.i, in)
	d.sent = append(d.sent, fx.Commands...)
	return err
}

// feed applies an input, and returns the latest command.
func (d *callDriver) feed(in flow.Input) flow.Command {
	d.t.Helper()
	if err := d.try(in); err != nil {
		d.t.Fatal(err)
	}
	return d.sent[len(d.sent)-1]
}

func replyTo(c flow.Command, r flow.Reply) flow.Input {
	return flow.Input{Reply: &r, Origin: flow.Origin{ID: c.ID, Step: c.Step, Direction: c.Direction, Intent: c.Intent}}
}

func eventFrom(c flow.Command, eventType string, payload any) flow.Input {
	in := replyTo(c, flow.Reply{})
	in.Reply, in.Event, in.Payload = nil, &eventstore.RecordedEvent{EventData: eventstore.EventData{Type: eventType}}, payload
	return in
}

func operatorAction(name string) flow.Input {
	return flow.Input{Action: &flow.Action{Name: name, Actor: "operator", Reason: "test"}}
}

func resultReply(t *testing.T, result any) flow.Reply {
	data, err := eventstore.Msgpack.Marshal(result)
	if err != nil {
		t.Fatal(err)
	}
	return flow.Reply{State: flow.ReplyDone, ContentType: eventstore.Msgpack.ContentType(), Result: string(data)}
}

var (
	gaveUp     = flow.Reply{State: flow.ReplyFailed}
	confirmed  = flow.Reply{State: flow.ReplyDone}
	retryTimer = flow.Input{Timer: "charge/retry"}
)

func TestPivotCallKeepsItsKeyWhileTheOutcomeIsUnknown(t *testing.T) {
	t.Parallel()
	d := driveSale(t, saleProcess(withWebhook(saleStep{Name: "charge", Do: plainCall, Pivot: true, Retry: saga.Retry{Attempts: 2}})))
	first := d.sent[0]
	d.feed(replyTo(first, gaveUp))
	if d.parts.Machine.Cancellable(d.i) {
		t.Error("the instance can be cancelled although its pivot may have happened")
	}
	second := d.feed(retryTimer)
	if d.feed(replyTo(second, gaveUp)); d.i.Stuck.Reason != flow.DeadLetter {
		t.Errorf("got %+v after the last attempt, want a stuck instance", d.i.Stuck)
	}
	third := d.feed(operatorAction(flow.ActionRetry))
	if third.Intent != 3 || second.Target != first.Target || third.Target != first.Target {
		t.Errorf("got commands %+v, want three with one key", d.sent)
	}
	d.feed(eventFrom(first, "sale.timed-out", saleTimedOut{})) // the first call's event answers all calls with its key
	if fourth := d.feed(retryTimer); fourth.Intent != 4 || fourth.Target == first.Target {
		t.Errorf("got %+v after a definite failure, want a new key", fourth)
	}
}

func TestUndoneCallGetsANewKey(t *testing.T) {
	t.Parallel()
	d := driveSale(t, saleProcess(saleStep{Name: "charge", Do: chargeCall, Undo: plainCall, Retry: saga.Retry{Attempts: 2}}))
	first := d.sent[0]
	undo := d.feed(replyTo(first, gaveUp))
	d.feed(replyTo(undo, confirmed))
	if second := d.feed(retryTimer); undo.Target != first.Target || second.Intent != 2 || second.Target == first.Target {
		t.Errorf("got commands %+v, want the undo with the first key, and the retry with another", d.sent)
	}
	late := d.feed(replyTo(first, resultReply(t, saleReceipt{"late"})))
	if late.Direction != flow.Undo || late.Target != first.Target || !strings.Contains(string(late.Data), "late") || d.i.Data != (sale{}) {
		t.Errorf("got %+v and state %+v, want an undo of the first call that alone has its result", late, d.i.Data)
	}
}

func TestLateResultIsFoldedBeforeTheNextUndo(t *testing.T) {
	t.Parallel()
	step := saleStep{Name: "charge", Do: chargeCall, Undo: plainCall, Deadline: time.Hour}
	for _, step := range []saleStep{step, withWebhook(step)} {
		d := driveSale(t, saleProcess(step))
		d.feed(replyTo(d.feed(flow.Input{Timer: "charge/deadline"}), confirmed))
		again := d.feed(replyTo(d.sent[0], resultReply(t, saleReceipt{"late"})))
		if again.Direction != flow.Undo || again.Intent != 2 || again.Target != d.sent[0].Target || !strings.Contains(string(again.Data), "late") {
			t.Errorf("got %+v, want a second undo with the same key and the result", again)
		}
	}
}

func TestUnusableResultIsNeitherSuccessNorFailure(t *testing.T) {
	t.Parallel()
	type account struct {
		Customer string `privacy:"subject"`
		Holder   string `privacy:"personal"`
	}
	charge := func(context.Context, account, saga.Invocation) (saleReceipt, error) { return saleReceipt{}, nil }
	fold := func(s account, r saleReceipt) account {
		if r.ID == "panic" {
			panic("broken fold")
		}
		s.Holder = r.ID
		return s
	}
	def := saga.Define(saga.Process[account]{
		Name: "sale", Version: 1, Events: saleEvents, Start: saga.StartOn(func(saga.Event[saleOpened]) account { return account{} }),
		Steps: []saga.Step[account]{{Name: "charge", Do: saga.Call(charge, fold), Undo: saga.Call(charge, nil), Deadline: time.Hour}},
	})
	for cause, reply := range map[string]flow.Reply{
		"no longer stored":         confirmed,
		"restore the stored names": resultReply(t, struct{ FormerID string }{"r1"}),
		"subject is zero":          resultReply(t, saleReceipt{"r1"}),
		"broken fold":              resultReply(t, saleReceipt{"panic"}),
	} {
		d := drive(t, def)
		d.feed(replyTo(d.sent[0], reply))
		d.feed(flow.Input{Timer: "charge/deadline"})
		if len(d.sent) != 1 || !strings.Contains(d.i.Stuck.Text, cause) || d.i.Data != (account{}) {
			t.Errorf("%s: got %d commands and %+v, want a stuck instance without an undo", cause, len(d.sent), d.i)
		}
		if c := d.feed(operatorAction(flow.ActionCancel)); c.Direction != flow.Undo || c.Target != d.sent[0].Target || d.i.Stuck.Reason != "" {
			t.Errorf("%s: got %+v and %+v after a cancellation, want the undo of the call", cause, c, d.i.Stuck)
		}
	}
}

func TestRepeatedCallIsUndoneWithItsKey(t *testing.T) {
	t.Parallel()
	d := driveSale(t, saleProcess(saleStep{Name: "charge", Do: chargeCall, Undo: plainCall, Retry: saga.Retry{Attempts: 2}}))
	first := d.sent[0]
	d.feed(replyTo(first, confirmed))
	second := d.feed(operatorAction(flow.ActionRetry))
	undo := d.feed(replyTo(second, gaveUp))
	d.feed(replyTo(undo, confirmed))
	third := d.feed(retryTimer)
	late := d.feed(replyTo(second, resultReply(t, saleReceipt{"late"})))
	if len(d.sent) != 5 || second.Target != first.Target || undo.Target != first.Target || late.Target != first.Target || third.Target == first.Target {
		t.Errorf("got commands %+v, want the first key for all but the call after the undo", d.sent)
	}
}

func TestExplicitRetryGovernsTheDispatcher(t *testing.T) {
	t.Parallel()
	p := saleProcess(saleStep{Name: "charge", Do: plainSend, Undo: plainSend, Retry: saga.Retry{Attempts: 10, Base: time.Millisecond}})
	p.UndoRetry = saga.Retry{Forever: true}
	d := driveSale(t, p)
	want := func(c flow.Command, retry flow.Retry) {
		t.Helper()
		if c.Retry != retry {
			t.Errorf("%s %d: got %+v, want %+v", c.Direction, c.Intent, c.Retry, retry)
		}
	}
	want(d.sent[0], flow.Retry{Attempts: 10, Base: time.Millisecond, Cap: time.Minute})
	undo := d.feed(replyTo(d.sent[0], flow.Reply{State: flow.ReplyFailed, Attempts: 4}))
	want(undo, flow.Retry{Attempts: -1, Base: time.Second, Cap: time.Minute})
	d.feed(replyTo(undo, confirmed))
	left := flow.Retry{Attempts: 6, Failed: 4, Base: time.Millisecond, Cap: time.Minute}
	second := d.feed(retryTimer)
	want(second, left)
	want(d.feed(operatorAction(flow.ActionRetry)), left)
	if d.feed(replyTo(second, flow.Reply{State: flow.ReplyFailed, Attempts: 6})); d.i.State != flow.Compensating {
		t.Errorf("got state %s after ten attempts, want compensating", d.i.State)
	}
	want(driveSale(t, saleProcess(shipStep)).sent[0], flow.Retry{})
}

func TestSendChangedToCallIsAMismatch(t *testing.T) {
	t.Parallel()
	d := driveSale(t, saleProcess(saleStep{Name: "ship", Do: plainSend, Pivot: true}))
	d.parts = driveSale(t, saleProcess(shipStep)).parts
	if err := d.try(replyTo(d.sent[0], confirmed)); err == nil || !strings.Contains(err.Error(), "higher Version") {
		t.Errorf("got %v, want an error that asks for a new version", err)
	}
}

func TestCallOnGetsEachPartOfASplitEvent(t *testing.T) {
	t.Parallel()
	var fees []int
	keys := map[string]bool{}
	define := func(events *eventstore.Catalog) flow.Parts {
		parts, err := flow.PartsOf(saga.CallOn("refund", events, func(_ context.Context, e saga.Event[fineWaived], call saga.Invocation) error {
			fees, keys[call.Key] = append(fees, e.Payload.Fee), true
			return nil
		}))
		livetest.Check(t, err)
		return parts
	}
	data, err := unsplitFines.Encode(fineSettled{})
	livetest.Check(t, err)
	data.ID = uuid.New()
	reactor := define(splitFines)
	parts, err := flow.Expand(reactor.Reactor, &eventstore.RecordedEvent{EventData: data})
	livetest.Check(t, err)
	for _, part := range parts {
		sent, err := reactor.Reactor.Commands(t.Context(), &callDriver{}, part)
		livetest.Check(t, err)
		payload, _, err := reactor.Calls[0].Payload.Decode(eventstore.Msgpack, 1, sent[0].Data)
		livetest.Check(t, err)
		_, err = reactor.Calls[0].Run(t.Context(), payload, uuid.MustParse(sent[0].Target), uuid.Nil, "")
		livetest.Check(t, err)
		if _, err := define(renamedFines).Calls[0].Run(t.Context(), payload, uuid.Nil, uuid.Nil, ""); err == nil {
			t.Error("the call succeeded although the catalog no longer yields its event")
		}
	}
	if !slices.Equal(fees, []int{1, 2}) || len(keys) != 2 {
		t.Errorf("got fees %v with %d keys, want 1 and 2 with a key each", fees, len(keys))
	}
}

func TestInvalidCalls(t *testing.T) {
	t.Parallel()
	type hidden struct {
		ID string `msgpack:"-"`
	}
	for want, step := range map[string]saleStep{
		"Call has no function":   {Do: saga.Call[sale, int](nil, nil)},
		"pass nil as the fold":   {Do: plainCall, Undo: chargeCall},
		"make Undo a saga.Call":  {Do: plainCall, Undo: plainSend},
		"is an interface":        {Do: saga.Call(returns[any], func(s sale, _ any) sale { return s })},
		"cannot be stored":       {Do: saga.Call(returns[chan int], func(s sale, _ chan int) sale { return s })},
		"would lose field":       {Do: saga.Call(returns[hidden], func(s sale, _ hidden) sale { return s })},
		"may set only Name, If ": {Do: plainCall, Together: []saleStep{shipStep}},
	} {
		step.Name, step.Pivot = "charge", true
		if err := saga.Define(saleProcess(step)).Validate(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error with %q", err, want)
		}
	}
}
