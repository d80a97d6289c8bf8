package saga_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/sagatest"
)

// meter is the state of a flow that makes a call at its start, and then every hour.
type meter struct {
	Calls    int
	Results  []string
	Refusals []string
	Undone   int
}

func readMeter(context.Context, meter, saga.Invocation) (string, error) { return "", nil }

func (m meter) tick(fx *saga.Effects) meter {
	fx.Call("read")
	fx.After("tick", time.Hour)
	m.Calls++
	return m
}

func (m meter) read(result string, _ *saga.Effects) meter {
	m.Results = append(m.Results, result)
	return m
}

func (m meter) refused(code string, _ *saga.Effects) meter {
	m.Refusals = append(m.Refusals, code)
	return m
}

func reading() saga.Reaction[meter] {
	return saga.ReactCall("read", readMeter, meter.read).WithUndo(saga.Call(readMeter, nil))
}

// meterFlow calls onPayment when the order is paid.
func meterFlow(onPayment func(*saga.Effects), calls ...saga.Reaction[meter]) saga.Definition {
	return saga.Define(saga.Flow[meter]{
		Name: "meter", Version: 1, Events: shopEvents, Start: saga.StartOn(func(saga.Event[orderPlaced]) meter { return meter{} }),
		Reactions: append(calls, saga.ReactTimer("tick", meter.tick),
			saga.React(func(m meter, _ saga.Event[orderPlaced], fx *saga.Effects) meter { return m.tick(fx) }),
			saga.ReactKey(payment, func(m meter, _ saga.Event[paymentTaken], fx *saga.Effects) meter {
				onPayment(fx)
				return m
			}),
			saga.ReactReply(func(m meter, _ saga.Reply, _ *saga.Effects) meter {
				m.Undone++
				return m
			})),
	})
}

const readCall, readUndo = sagatest.Call("read"), sagatest.Call("read.undo")

var (
	errMeterDown = errors.New("down")
	errNoMeter   = bus.Refuse("no_meter", errors.New("there is no meter"))
	meterPaid    = paymentTaken{Order: "812"}
)

func called(t *testing.T, onPayment func(*saga.Effects), call saga.Reaction[meter]) *sagatest.Scenario {
	t.Helper()
	return sagatest.For(t, meterFlow(onPayment, call)).In("order-812").When(orderPlaced{}).ThenSends(readCall)
}

func TestFlowCallOutcomes(t *testing.T) {
	t.Parallel()
	called(t, nil, reading()).WhenCallReturns("read", "a", nil).WhenCallReturns("read", "a", nil).
		After(time.Hour).ThenSends(readCall).WhenCallReturns("read", "b", nil).ThenState(meter{Calls: 2, Results: []string{"a", "b"}})
	called(t, nil, reading().OnRefusal(meter.refused)).WhenCallReturns("read", nil, errNoMeter).ThenRunning().
		ThenState(meter{Calls: 1, Refusals: []string{"no_meter"}})
	for _, err := range []error{errNoMeter, errMeterDown, bus.Permanent(errMeterDown)} {
		// Neither a ReactReply nor the next call hides the failure.
		called(t, nil, reading()).WhenCallReturns("read", nil, err).ThenStuck("dead_letter").
			After(time.Hour).ThenSends(sagatest.Call("read:2")).WhenCallReturns("read:2", "b", nil).ThenStuck("dead_letter").
			WhenOperatorIsRefused(sagatest.Answer, "read", "needs the result").
			WhenOperator(sagatest.Retry, "read").ThenSends(readCall).WhenCallReturns("read", "a", nil).ThenRunning().
			ThenState(meter{Calls: 2, Results: []string{"b", "a"}})
	}
	called(t, nil, reading().WithRetry(saga.Retry{Attempts: 2})).
		WhenReply("read", saga.ReplyFailed).ThenRunning().After(time.Minute).ThenSends(readCall).
		WhenReply("read", saga.ReplyFailed).ThenStuck("dead_letter").
		WhenCallReturns("read", "late", nil).ThenRunning().ThenState(meter{Calls: 1, Results: []string{"late"}})
	called(t, nil, reading().OnRefusal(meter.refused)).WhenCallReturns("read", nil, errMeterDown).
		WhenOperator(sagatest.Refuse, "read").ThenRunning().ThenState(meter{Calls: 1, Refusals: []string{""}})
}

func TestFlowUndoesACall(t *testing.T) {
	t.Parallel()
	undo := func(fx *saga.Effects) { fx.UndoCall("read") }
	called(t, undo, reading()).When(meterPaid).ThenSends(readUndo).WhenReply("read", saga.ReplyDone).
		When(meterPaid).ThenNothing().ThenState(meter{Calls: 1, Undone: 1}).
		WhenCallReturns("read", "late", nil).ThenSends(readUndo).
		WhenReply("read", saga.ReplyFailed).ThenStuck("compensation_failed").
		WhenOperator(sagatest.Retry, "read").ThenSends(readUndo).WhenOperator(sagatest.Mark, "read").ThenRunning()
	called(t, undo, reading().OnRefusal(meter.refused)).WhenCallReturns("read", nil, errNoMeter).When(meterPaid).ThenNothing()
	called(t, undo, reading()).WhenCallReturns("read", nil, errMeterDown).
		After(time.Hour).ThenSends(sagatest.Call("read:2")).When(meterPaid).ThenSends(sagatest.Call("read:2.undo"))
}

func TestFlowEndsWithCalls(t *testing.T) {
	t.Parallel()
	last := func(fx *saga.Effects) {
		fx.Call("read")
		fx.Complete()
	}
	called(t, last, reading().WithRetry(saga.Retry{Attempts: 2})).WhenCallReturns("read", "a", nil).
		When(meterPaid).ThenSends(readCall).ThenCompleted().
		WhenReply("read", saga.ReplyFailed).After(time.Hour).ThenSends(readCall).
		WhenReply("read", saga.ReplyFailed).ThenStuck("dead_letter").
		WhenOperator(sagatest.Retry, "read").ThenSends(readCall).
		WhenCallReturns("read", "b", nil).ThenCompleted().ThenState(meter{Calls: 1, Results: []string{"a"}})
	called(t, (*saga.Effects).Complete, reading()).When(meterPaid).ThenCompleted().
		WhenCallReturns("read", "too late", nil).ThenStuck("dead_letter").WhenOperator(sagatest.Answer, "read").ThenCompleted()
}

func TestFlowCallsHaveOwnKeysAndBoundedProgress(t *testing.T) {
	t.Parallel()
	m, i, fx := startMachine(t, meterFlow(nil, saga.ReactCall("read", readMeter, nil)))
	react := func(in flow.Input) {
		t.Helper()
		in.Now = noon
		var err error
		if fx, err = m.React(t.Context(), stubPreparer{}, i, in); err != nil {
			t.Fatal(err)
		}
	}
	keys := map[string]bool{}
	for month := 1; month <= 1200; month++ {
		c := fx.Commands[0]
		var sent meter
		request := c.Payload.(flow.CallRequest)
		if err := eventstore.Msgpack.Unmarshal(request.Data, &sent); err != nil || sent.Calls != month {
			t.Fatalf("got the state %+v, %v; want the one that reaction %d returned", sent, err, month)
		}
		keys[request.Seed.String()] = true
		origin := flow.Origin{Step: c.Step, Direction: flow.Do, Intent: c.Intent}
		react(flow.Input{Origin: origin, Reply: &flow.Reply{State: flow.ReplyFailed}})
		react(flow.Input{Action: &flow.Action{Name: flow.ActionRetry, Actor: "ada", Reason: "test"}})
		if again := fx.Commands[0]; again.ID != c.ID || !again.Rerun {
			t.Fatalf("got the retry %+v, want command %s again", again, c.ID)
		}
		react(flow.Input{Origin: origin, Reply: &flow.Reply{State: flow.ReplyDone}})
		react(flow.Input{Timer: "tick"})
	}
	if _, _, progress, err := m.Encode(i); err != nil || len(progress) > 500 || len(keys) != 1200 {
		t.Errorf("got %d keys and the progress %s, %v; want 1200 keys and one step", len(keys), progress, err)
	}
}

func TestFlowCallFaults(t *testing.T) {
	t.Parallel()
	idle := func(m meter, _ *saga.Effects) meter { return m }
	for want, calls := range map[string][]saga.Reaction[meter]{
		"not a valid name for a call": {saga.ReactCall("Read", readMeter, nil)},
		"declared twice":              {reading(), reading()},
		"Call has no function":        {saga.ReactCall("read", nil, meter.read)},
		"rename the timer":            {reading(), saga.ReactTimer("read/retry", idle)},
		"both Attempts and Forever":   {reading().WithRetry(saga.Retry{Attempts: 2, Forever: true})},
		"pass a saga.Call":            {reading().WithUndo(saga.Send(func(meter) (string, tell) { return "", tell{} }))},
		"only on a ReactCall":         {saga.ReactCancel(idle).OnRefusal(meter.refused)},
	} {
		if err := meterFlow(nil, calls...).Validate(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("want %q in the error, got %v", want, err)
		}
	}

	_, i, _ := startMachine(t, meterFlow(nil, reading()))
	changed, err := flow.PartsOf(meterFlow(nil))
	if err != nil {
		t.Fatal(err)
	}
	_, err = changed.Machine.React(t.Context(), stubPreparer{}, i, flow.Input{Now: noon, Timer: "tick"})
	if want := `no longer has call "read"`; err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("want %q in the error, got %v", want, err)
	}
	_, _, err = changed.Machine.Begin(t.Context(), stubPreparer{}, i.Ref, event(t, orderPlaced{}))
	if want := "add a ReactCall"; err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("want %q in the error, got %v", want, err)
	}
}

func TestFlowDiagramShowsCalls(t *testing.T) {
	t.Parallel()
	want := `  flow --> c1["read<br/>call"]
  c1 -->|"result"| flow
  c1 -->|"refusal"| flow
  flow -.-> u1["undo read<br/>call"]
`
	if got := meterFlow(nil, reading().OnRefusal(meter.refused)).Diagram(); !strings.Contains(got, want) {
		t.Errorf("got the diagram\n%swant these lines in it:\n%s", got, want)
	}
}
