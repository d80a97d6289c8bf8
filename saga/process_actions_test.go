package saga_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/sagatest"
)

func TestOperatorsCancel(t *testing.T) {
	t.Parallel()
	paying(t, checkoutDefinition).WhenOperator(sagatest.Cancel, "").ThenCompensates("take-payment", "reserve-stock").ThenCompensated().
		WhenOperatorIsRefused(sagatest.Cancel, "", "the instance is compensated")
	paying(t, checkoutDefinition).When(paymentBusy{}).ThenNothing().
		WhenOperator(sagatest.Cancel, "").ThenCompensates("reserve-stock").ThenCompensated()
	delivering(t, checkoutDefinition).WhenOperatorIsRefused(sagatest.Cancel, "", "was sent and cannot be undone").
		When(shipped{}).ThenSends(invoice{}, tell{}).WhenOperatorIsRefused(sagatest.Cancel, "", `the pivot "hand-over" is done`)
	compensating(t, checkoutDefinition).WhenOperatorIsRefused(sagatest.Cancel, "", "is compensating")
	// Between an undone attempt and its retry, the step needs no undo.
	paying(t, checkoutDefinition).WhenReply("take-payment", saga.ReplyFailed).ThenSends(refund{}).
		WhenReply("take-payment", saga.ReplyDone).ThenNothing().
		WhenOperator(sagatest.Cancel, "").ThenCompensates("reserve-stock").ThenCompensated()
	// A pivot with an unknown outcome prevents cancellation. Once it is refused, the instance is not stuck.
	given := func() *sagatest.Scenario {
		return delivering(t, checkoutDefinition).WhenReply("hand-over", saga.ReplyFailed).ThenStuck("dead_letter").
			WhenOperatorIsRefused(sagatest.Cancel, "", "answer it with its actual outcome").ThenStuck("dead_letter").
			WhenOperator(sagatest.Refuse, "hand-over")
	}
	given().ThenSends(refund{"r1"}).ThenStuck("")
	given().ThenCompensates("take-payment", "reserve-stock").ThenCompensated().ThenStuck("")
	none := checkoutWith(func(p *saga.Process[shop]) { p.Steps = p.Steps[:2] })
	paying(t, none).When(paymentTaken{"812", "r"}).WhenOperatorIsRefused(sagatest.Cancel, "", "all steps are done")
}

func TestOperatorsAnswer(t *testing.T) {
	t.Parallel()
	paying(t, checkoutDefinition).WhenOperator(sagatest.Refuse, "").ThenCompensates("reserve-stock").ThenCompensated()
	paying(t, checkoutDefinition).
		WhenOperatorIsRefused(sagatest.Answer, "reserve-stock", "the step is done").
		WhenOperatorIsRefused(sagatest.Answer, "hand-over", "has not started").
		WhenOperatorIsRefused(sagatest.Mark, "", "applies to 0 steps")
	delivering(t, checkoutDefinition).When(shipped{}).ThenSends(invoice{}, tell{}).
		WhenOperatorIsRefused(sagatest.Refuse, "mail", "after the pivot").
		WhenOperatorIsRefused(sagatest.Answer, "", "name one of invoice, mail").
		WhenOperatorIsRefused(sagatest.Answer, "tell", "the step is waiting").
		WhenOperator(sagatest.Answer, "mail").ThenNothing().
		When(invoiced{}).WhenOperatorIsRefused(sagatest.Refuse, "completed", "the final command has no answers")
}

// stubPreparer prepares commands without encoding them.
type stubPreparer struct{ fail error }

func (p stubPreparer) Prepare(_ context.Context, to string, payload any) (flow.Command, error) {
	return flow.Command{Type: "t", Target: to, Payload: payload}, p.fail
}

// startMachine starts an instance directly, for checks that sagatest does not offer.
func startMachine(t *testing.T, d saga.Definition) (flow.Machine, *flow.Instance, flow.Effects) {
	t.Helper()
	parts, err := flow.PartsOf(d)
	if err != nil {
		t.Fatal(err)
	}
	in := event(t, orderPlaced{"ada", 500})
	i, fx, err := parts.Machine.Begin(t.Context(), stubPreparer{}, flow.Ref{Saga: d.Name(), Key: "812", Run: 1}, in)
	if err != nil {
		t.Fatal(err)
	}
	return parts.Machine, i, fx
}

var noon = time.Date(2024, 2, 29, 12, 0, 0, 1, time.FixedZone("CET", 3600))

func event(t *testing.T, payload any) flow.Input {
	t.Helper()
	data, err := shopEvents.Encode(payload)
	if err != nil {
		t.Fatal(err)
	}
	return flow.Input{Now: noon, Payload: payload, Event: &eventstore.RecordedEvent{
		EventData: data, Stream: eventstore.NewStreamID("order", "812"), Version: 1, RecordedAt: noon,
	}}
}

func TestOperatorAnswersWithEvent(t *testing.T) {
	t.Parallel()
	m, i, _ := startMachine(t, checkoutDefinition)
	act := func(payload any, change func(*flow.Action)) (flow.Effects, error) {
		in := event(t, payload)
		a := &flow.Action{Name: flow.ActionAnswer, Event: in.Event, Actor: "ada", Reason: "the shelf is full"}
		change(a)
		return m.React(t.Context(), stubPreparer{}, i, flow.Input{Now: noon, Action: a})
	}
	refusal := (*saga.ActionError)(nil)
	for name, change := range map[string]func(*flow.Action){
		"a success as a refusal":       func(a *flow.Action) { a.Refuse = true },
		"no such action":               func(a *flow.Action) { a.Name = "jump" },
		"no such event":                func(a *flow.Action) { a.Event.Type = "payment.taken" },
		"an event that cannot be read": func(a *flow.Action) { a.Event.Data = []byte{0xc1} },
	} {
		if _, err := act(stockReserved{"s9"}, change); !errors.As(err, &refusal) {
			t.Errorf("%s: got %v, want an ActionError", name, err)
		}
	}
	fx, err := act(stockReserved{"s9"}, func(*flow.Action) {})
	if err != nil {
		t.Fatal(err)
	}
	if got := i.Data.(shop).Shelf; got != "s9" {
		t.Errorf("got shelf %q, want s9", got)
	}
	if !i.Step("reserve-stock").Marked {
		t.Error("the step is not marked as set by an operator")
	}
	if h := fx.History[0]; h.Kind != "action" || h.Actor != "ada" || h.Reason != "the shelf is full" || h.Step != "reserve-stock" {
		t.Errorf("got first history entry %+v, want the action with its actor and reason", h)
	}
}

func TestEncodeAndRestore(t *testing.T) {
	t.Parallel()
	m, i, fx := startMachine(t, checkoutDefinition)
	if i.StartedAt.Location() != time.UTC || i.StartedAt.Nanosecond() != 0 {
		t.Errorf("got start time %v, want UTC with microsecond precision", i.StartedAt)
	}
	if i.CorrelationID == "" || i.Version != 1 || i.State != flow.Running {
		t.Errorf("got instance %+v, want version 1, running, with a correlation ID", i)
	}
	want := flow.CommandID(i.Ref, "reserve-stock", flow.Do, 1)
	if len(fx.Commands) != 1 || fx.Commands[0].ID != want || fx.Commands[0].Target != "812" {
		t.Errorf("got commands %+v, want one for reserve-stock to 812", fx.Commands)
	}
	data, contentType, steps, err := m.Encode(i)
	if err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(string(steps), `"plan":["reserve-stock","take-payment","hand-over","invoice","mail"]`) {
		t.Errorf("the progress lacks the step names: %s", steps)
	}
	var back flow.Instance
	if err := m.Restore(&back, data, contentType, steps); err != nil {
		t.Fatal(err)
	}
	if back.Data != i.Data || back.Steps[0] != i.Steps[0] {
		t.Errorf("restored %+v, want the original state and steps", back)
	}
	for name, err := range map[string]error{
		"content type": m.Restore(&back, data, "text/plain", steps),
		"state":        m.Restore(&back, []byte{0xc1}, contentType, steps),
		"steps":        m.Restore(&back, data, contentType, []byte("{")),
	} {
		if err == nil {
			t.Errorf("Restore accepted invalid input: %s", name)
		}
	}
}

func TestMachineHandlesInvalidInput(t *testing.T) {
	t.Parallel()
	m, i, _ := startMachine(t, checkoutDefinition)
	ref := flow.Ref{Saga: "checkout", Key: "813", Run: 1}
	unknown := errors.New("no such command")
	if _, _, err := m.Begin(t.Context(), stubPreparer{unknown}, ref, event(t, orderPlaced{})); !errors.Is(err, unknown) {
		t.Errorf("got %v, want the error of Prepare", err)
	}
	if _, err := m.React(t.Context(), stubPreparer{}, i, flow.Input{}); err == nil {
		t.Error("React accepted an empty input")
	}
	for _, in := range []flow.Input{
		{Timer: "gone/retry"}, {Timer: "odd"}, {Timer: "reserve-stock/retry"}, {Timer: "reserve-stock/undo"}, {Timer: "completed/retry"},
		{Reply: &flow.Reply{State: flow.ReplyDone}, Origin: flow.Origin{Step: "gone", Direction: flow.Do, Intent: 1}},
		{Reply: &flow.Reply{State: flow.ReplyDone}, Origin: flow.Origin{Step: "reserve-stock", Direction: flow.Undo, Intent: 1}},
		{Reply: &flow.Reply{State: flow.ReplyDone}, Origin: flow.Origin{Step: "completed", Direction: flow.End, Intent: 1}},
	} {
		fx, err := m.React(t.Context(), stubPreparer{}, i, in)
		if err != nil || fx.Ignored != 1 || len(fx.Commands) > 0 || i.State != flow.Running {
			t.Errorf("input %+v: got error %v and effects %+v, want it ignored", in, err, fx)
		}
	}
	if _, _, err := m.Starts(&eventstore.RecordedEvent{
		EventData: eventstore.EventData{Type: "order.placed"}, Stream: eventstore.StreamID{Category: "order", ID: "\xff"},
	}, orderPlaced{}); err == nil {
		t.Error("Starts accepted a key that cannot be stored")
	}
}
