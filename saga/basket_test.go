package saga_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/saga"
)

// The events and commands of a shop that sells baskets.
type (
	basketPlaced struct {
		SKUs      []string
		Risky     bool
		ShipAfter time.Time
	}
	basketApproved  struct{}
	basketRejected  struct{}
	basketWithdrawn struct{}
	basketShipped   struct{}
	lineReserved    struct{}
	basketCommand   struct{}
)

// basket is the state of a checkout with several lines.
type basket struct {
	Placed  basketPlaced
	SoldOut []string
	Folded  int
}

type (
	basketStep    = saga.Step[basket]
	basketAnswers = []saga.Answer[basket]
)

var basketEvents = eventstore.NewCatalog(
	eventstore.TypeOf[basketPlaced]("placed"), eventstore.TypeOf[basketApproved]("approved"), eventstore.TypeOf[basketRejected]("rejected"),
	eventstore.TypeOf[basketWithdrawn]("withdrawn"), eventstore.TypeOf[basketShipped]("shipped"), eventstore.TypeOf[lineReserved]("reserved"),
)

func (b basket) skus() []string                          { return b.Placed.SKUs }
func (b basket) risky() bool                             { return b.Placed.Risky }
func (b basket) shipAfter() time.Time                    { return b.Placed.ShipAfter }
func (b basket) command() (string, basketCommand)        { return "1", basketCommand{} }
func (b basket) line(sku string) (string, basketCommand) { return sku, basketCommand{} }

func (b basket) soldOut(sku, code string) basket {
	b.SoldOut = append(b.SoldOut, sku+" "+code)
	return b
}

func countFold[E any](b basket, _ saga.Event[E]) basket {
	b.Folded++
	return b
}

func byBasket[E any]() basketAnswers {
	return basketAnswers{saga.OnKey(saga.KeyOf(func(saga.Event[E]) string { return "1" }), countFold[E])}
}

// The indexes of the steps of basketProcess.
const (
	reserveStep = iota
	reviewStep
	chargeStep
	graceStep
	pivotStep
	mailStep
)

// basketProcess returns a process with items, a wait, a pause and a cancellation. Tests modify copies of it.
func basketProcess() saga.Process[basket] {
	send := saga.Send(basket.command)
	return saga.Process[basket]{
		Name: "basket", Version: 1, Events: basketEvents,
		Start:    saga.StartOn(func(e saga.Event[basketPlaced]) basket { return basket{Placed: e.Payload} }),
		CancelOn: byBasket[basketWithdrawn](), CancelRefused: send,
		Steps: []basketStep{
			{Name: "reserve", Each: basket.skus, Do: saga.SendEach(basket.line), Undo: saga.SendEach(basket.line), OnItemRefusal: basket.soldOut, Deadline: time.Minute},
			{
				Name: "review", If: basket.risky, Do: saga.Wait[basket](), Earlier: saga.CountEarlier, Deadline: 48 * time.Hour, NothingToUndo: "only waits",
				Succeeded: byBasket[basketApproved](), Refused: byBasket[basketRejected](),
			},
			{Name: "charge", Do: send, Undo: send},
			{Name: "grace", Do: saga.Until(basket.shipAfter)},
			{Name: "ship", Do: send, Pivot: true},
			{Name: "mail", Do: send},
		},
	}
}

var basketStart = time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)

// basketDriver feeds inputs to one instance, which it stores and restores between them. Each input returns the commands
// that it caused, as "STEP" or "STEP undo", separated by commas.
type basketDriver struct {
	callDriver
	now    time.Time
	timers map[string]flow.Timer
	ended  []flow.StepEnd
}

func placeBasket(t *testing.T, p saga.Process[basket], placed basketPlaced) (*basketDriver, string) {
	t.Helper()
	parts, err := flow.PartsOf(saga.Define(p))
	if err != nil {
		t.Fatal(err)
	}
	d := &basketDriver{callDriver: callDriver{t: t, parts: parts}, now: basketStart, timers: map[string]flow.Timer{}}
	i, fx, err := parts.Machine.Begin(t.Context(), d, flow.Ref{Saga: "basket", Key: "1", Run: 1}, d.eventInput("placed", placed))
	if err != nil {
		t.Fatal(err)
	}
	d.i = i
	return d, d.record(fx)
}

func (d *basketDriver) eventInput(eventType string, payload any) flow.Input {
	data, err := eventstore.Msgpack.Marshal(payload)
	if err != nil {
		d.t.Fatal(err)
	}
	e := eventstore.EventData{Type: eventType, SchemaVersion: 1, ContentType: eventstore.Msgpack.ContentType(), Data: data}
	return flow.Input{Now: d.now, Event: &eventstore.RecordedEvent{EventData: e}, Payload: payload, ByKey: true}
}

func (d *basketDriver) record(fx flow.Effects) string {
	d.t.Helper()
	data, contentType, progress, err := d.parts.Machine.Encode(d.i)
	if err == nil {
		err = d.parts.Machine.Restore(d.i, data, contentType, progress)
	}
	if err != nil {
		d.t.Fatal(err)
	}
	if fx.CancelAll {
		clear(d.timers)
	}
	for _, name := range fx.Cancel {
		delete(d.timers, name)
	}
	for _, timer := range fx.Timers {
		d.timers[timer.Name] = timer
	}
	d.sent = append(d.sent, fx.Commands...)
	d.ended = append(d.ended, fx.Ended...)
	var names []string
	for _, c := range fx.Commands {
		names = append(names, commandLabel(c))
	}
	return strings.Join(names, ", ")
}

func commandLabel(c flow.Command) string {
	if c.Direction == flow.Undo {
		return c.Step + " undo"
	}
	return c.Step
}

func (d *basketDriver) input(in flow.Input) string {
	d.t.Helper()
	in.Now = d.now
	fx, err := d.parts.Machine.React(d.t.Context(), d, d.i, in)
	if err != nil {
		d.t.Fatal(err)
	}
	return d.record(fx)
}

func (d *basketDriver) event(payload any) string {
	d.t.Helper()
	name := strings.ToLower(strings.TrimPrefix(fmt.Sprintf("%T", payload), "saga_test.basket"))
	return d.input(d.eventInput(name, payload))
}

// last returns the latest command with the given label.
func (d *basketDriver) last(label string) flow.Command {
	d.t.Helper()
	for _, c := range slices.Backward(d.sent) {
		if commandLabel(c) == label {
			return c
		}
	}
	d.t.Fatalf("%q was not sent", label)
	return flow.Command{}
}

func (d *basketDriver) reply(label string, r flow.Reply) string {
	d.t.Helper()
	return d.input(replyTo(d.last(label), r))
}

// done reports the success of commands, and returns what the last of them caused.
func (d *basketDriver) done(labels ...string) (sent string) {
	d.t.Helper()
	for _, label := range labels {
		sent = d.reply(label, confirmed)
	}
	return sent
}

func (d *basketDriver) fire(name string) string {
	d.t.Helper()
	if _, ok := d.timers[name]; !ok {
		d.t.Fatalf("timer %q is not among %v", name, d.timers)
	}
	delete(d.timers, name)
	return d.input(flow.Input{Timer: name})
}

func (d *basketDriver) act(name, step string) string {
	d.t.Helper()
	in := operatorAction(name)
	in.Action.Step = step
	return d.input(in)
}

func (d *basketDriver) want(got, want string) {
	d.t.Helper()
	if got != want {
		d.t.Fatalf("got %q, want %q", got, want)
	}
}

// wantEnd checks that the instance has ended in the given state, and has left nothing behind.
func (d *basketDriver) wantEnd(state flow.State) {
	d.t.Helper()
	if d.i.State != state || len(d.timers) > 0 || d.i.Stuck.Reason != "" {
		d.t.Fatalf("the instance is %s with timers %v and %+v, want it %s", d.i.State, d.timers, d.i.Stuck, state)
	}
}

func (d *basketDriver) state() basket { return d.i.Data.(basket) }

var outOfStock = flow.Reply{State: flow.ReplyRefused, Code: "sold_out"}
