package bus_test

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/memory"
	"github.com/daybook-go/daybook/internal/command/buses"
)

// emptyTill pays out the whole balance. Its payload has no till ID, so the sender must use bus.To.
type emptyTill struct{ Reason string }

func (emptyTill) Decide(s till) ([]event, error) {
	if s.Cents == 0 {
		return nil, errEmpty
	}
	return []event{paidOut{s.Cents}}, nil
}

// note derives its target from its payload. label has no target.
type (
	note  struct{ About string }
	label struct{ Text string }
)

var (
	emptyType = bus.TypeOf[emptyTill]("till.empty")
	noteType  = bus.TypeOf[note]("test.note", bus.Target(func(c note) string { return "about-" + c.About }))
	labelType = bus.TypeOf[label]("test.label")
)

// newAddressingFixture also registers emptyTill, note and label. It returns the command that the last note or label
// handler saw.
func newAddressingFixture(t *testing.T) (*fixture, *bus.Command) {
	f := newFixture(t, buses.Config{}, noMiddleware)
	bus.HandleAddressed(f.Bus, emptyType, f.tills, emptyTill.Decide)
	var got bus.Command
	record := func(ctx context.Context) (bus.Reply, error) {
		got, _ = bus.CommandFrom(ctx)
		return bus.Reply{}, nil
	}
	bus.Handle(f.Bus, noteType, func(ctx context.Context, _ note) (bus.Reply, error) { return record(ctx) })
	bus.Handle(f.Bus, labelType, func(ctx context.Context, _ label) (bus.Reply, error) { return record(ctx) })
	return f, &got
}

// A command without an ID in its payload reaches the addressed aggregate, both as a Go value and as bytes.
func TestHandleAddressed(t *testing.T) {
	ctx := t.Context()
	for _, id := range []string{"1", "a-b", "ü/ 7"} {
		f, _ := newAddressingFixture(t)
		send := func(payload any, opts ...bus.SendOption) (bus.Reply, error) { return f.Send(ctx, payload, opts...) }
		if _, err := send(payIn{Till: id, Cents: 5}); err != nil {
			t.Fatal(err)
		}
		if reply, err := send(emptyTill{}, bus.To(id)); err != nil || reply.Version != 2 || reply.Stream != tillType.Stream(id) {
			t.Errorf("send to %q: got %+v, %v; want version 2 of that till", id, reply, err)
		}
		if _, err := send(payIn{Till: id, Cents: 7}); err != nil {
			t.Fatal(err)
		}
		c, err := f.Prepare(ctx, emptyTill{}, bus.To(id))
		if err != nil || c.Target != "till-"+id || c.To != id {
			t.Fatalf("prepare for %q: got %+v, %v; want that till in To and Target", id, c, err)
		}
		c.To = "" // To is not stored with a command
		if reply, err := f.Dispatch(ctx, c); err != nil || reply.Version != 4 {
			t.Errorf("dispatch to %q: got %+v, %v; want version 4", id, reply, err)
		}
		if reply, err := f.Dispatch(ctx, bus.Command{Type: "till.empty", Payload: emptyTill{}, To: id}); !errors.Is(err, errEmpty) || !reply.Refused {
			t.Errorf("dispatch to the empty till %q: got %+v, %v; want a refusal", id, reply, err)
		}
	}
}

// An address must agree with the payload. Otherwise the error names the field, the value and the remedy.
func TestTo(t *testing.T) {
	f, got := newAddressingFixture(t)
	for name, test := range map[string]struct {
		payload     any
		to          string
		target      string
		wantInError []string
	}{
		"addressed":                   {emptyTill{}, "9", "till-9", nil},
		"missing address":             {emptyTill{}, "", "", []string{"Command.To", "bus.To"}},
		"malformed address":           {emptyTill{}, "a\x00b", "", []string{"Command.To", `"till-a\x00b"`}},
		"ID in the payload":           {payIn{Till: "9"}, "", "till-9", nil},
		"To equals the payload's ID":  {payIn{Till: "9"}, "9", "till-9", nil},
		"To differs from the payload": {payIn{Till: "9"}, "8", "", []string{"Command.To", `"8"`, `"9"`, "omit bus.To"}},
		"To is a stream name":         {payIn{Till: "9"}, "till-9", "", []string{"Command.To", `"till-9"`}},
		"Target option":               {note{"x"}, "", "about-x", nil},
		"To equals the Target":        {note{"x"}, "about-x", "about-x", nil},
		"To differs from the Target":  {note{"x"}, "x", "", []string{"Command.To", `"x"`, `"about-x"`}},
		"plain handler":               {label{}, "anything at all", "anything at all", nil},
		"plain handler, no address":   {label{}, "", "", nil},
	} {
		t.Run(name, func(t *testing.T) {
			c, err := f.Encode(test.payload, bus.To(test.to))
			if test.wantInError == nil {
				if err != nil || c.Target != test.target {
					t.Fatalf("got %+v, %v; want the target of the test case", c, err)
				}
				return
			}
			wantError(t, err, bus.ErrInvalidCommand)
			wantError(t, err, eventstore.ErrInvalid)
			for _, part := range test.wantInError {
				if !strings.Contains(err.Error(), part) {
					t.Errorf("got error %v, want it to contain %s", err, part)
				}
			}
			if _, err := f.Send(t.Context(), test.payload, bus.To(test.to)); !errors.Is(err, bus.ErrInvalidCommand) {
				t.Errorf("Send: got %v, want ErrInvalidCommand", err)
			}
		})
	}
	for _, c := range []bus.Command{
		{Type: "till.empty", Payload: emptyTill{}, Target: "account-9"}, {Type: "till.empty", Payload: emptyTill{}, Target: "nothing"},
		{Type: "till.empty", Payload: emptyTill{}, Target: "till-9", To: "8"}, {Type: "test.label", Payload: label{}, Target: "a", To: "b"},
	} {
		if _, err := f.Dispatch(t.Context(), c); !errors.Is(err, bus.ErrInvalidCommand) || !errors.Is(err, eventstore.ErrInvalid) {
			t.Errorf("target %q, to %q: got %v, want ErrInvalidCommand and ErrInvalid", c.Target, c.To, err)
		}
	}
	// The handler sees the address in Target, not in To. It also sees Undoes.
	first := uuid.New()
	if _, err := f.Send(t.Context(), label{}, bus.To("here"), bus.Undoes(first)); err != nil || got.Target != "here" || got.To != "" || got.Undoes != first {
		t.Errorf("the handler got %+v, %v; want Target and Undoes set, and To empty", got, err)
	}
}

// Reusing a key for another aggregate is an error.
func TestKeyReusedForAnotherAggregate(t *testing.T) {
	f := newFixture(t, buses.Config{}, idempotent)
	bus.HandleAddressed(f.Bus, emptyType, f.tills, emptyTill.Decide)
	for _, id := range []string{"1", "2"} {
		if _, err := f.Send(t.Context(), payIn{Till: id, Cents: 5}); err != nil {
			t.Fatal(err)
		}
	}
	for i := range 2 {
		if reply, err := f.Send(t.Context(), emptyTill{}, bus.To("1"), bus.WithKey("k")); err != nil || reply.Repeated != (i == 1) {
			t.Fatalf("got %+v, %v; want only the second call marked as repeated", reply, err)
		}
	}
	_, err := f.Send(t.Context(), emptyTill{}, bus.To("2"), bus.WithKey("k"))
	wantError(t, err, eventstore.ErrReusedKey)
}

func TestHandleAddressedPanicsOnMistakes(t *testing.T) {
	tills := aggregate.NewRepository(memory.New(memory.Config{}), tillType)
	withTarget := bus.TypeOf[emptyTill]("till.empty", bus.Target(func(emptyTill) string { return "x" }))
	for want, register := range map[string]func(b *bus.Bus){
		"the repository is nil": func(b *bus.Bus) { bus.HandleAddressed[emptyTill, till, event](b, emptyType, nil, emptyTill.Decide) },
		"decide is nil":         func(b *bus.Bus) { bus.HandleAddressed(b, emptyType, tills, nil) },
		"remove the option":     func(b *bus.Bus) { bus.HandleAddressed(b, withTarget, tills, emptyTill.Decide) },
		"already has a handler": func(b *bus.Bus) {
			bus.HandleAddressed(b, emptyType, tills, emptyTill.Decide)
			bus.HandleAddressed(b, emptyType, tills, emptyTill.Decide)
		},
		"the bus is nil":       func(*bus.Bus) { bus.HandleAddressed(nil, emptyType, tills, emptyTill.Decide) },
		"the type has no name": func(b *bus.Bus) { bus.HandleAddressed(b, bus.CommandType[emptyTill]{}, tills, emptyTill.Decide) },
	} {
		t.Run(want, func(t *testing.T) {
			defer func() {
				if text, _ := recover().(string); !strings.Contains(text, want) {
					t.Errorf("got panic %q, want it to contain %q", text, want)
				}
			}()
			register(buses.New(buses.Config{}))
		})
	}
}

// Settled is set only for a late command that has a final outcome under its key.
func TestSettled(t *testing.T) {
	f := newFixture(t, buses.Config{}, idempotent)
	late := bus.WithDeadline(noon)
	if reply, err := f.Send(t.Context(), payIn{"a", 1}, bus.WithKey("late"), late); !errors.Is(err, bus.ErrExpired) || !reply.Settled {
		t.Errorf("late: got %+v, %v; want ErrExpired, settled", reply, err)
	}
	if reply, err := f.Send(t.Context(), payIn{"a", 1}, bus.WithKey("late")); !errors.Is(err, bus.ErrExpired) || reply.Settled {
		t.Errorf("repeat without a deadline: got %+v, %v; want ErrExpired, not settled", reply, err)
	}
	if _, err := f.Send(t.Context(), payIn{"a", 1}, bus.WithKey("done")); err != nil {
		t.Fatal(err)
	}
	if reply, err := f.Send(t.Context(), payIn{"a", 1}, bus.WithKey("done"), late); err != nil || !reply.Settled || !reply.Repeated {
		t.Errorf("late repeat of a success: got %+v, %v; want repeated and settled", reply, err)
	}
	if reply, err := f.Send(t.Context(), payIn{"a", 1}, bus.WithKey("done")); err != nil || reply.Settled {
		t.Errorf("timely repeat of a success: got %+v, %v; want not settled", reply, err)
	}
	unkeyed := newFixture(t, buses.Config{}, noMiddleware)
	unkeyed.handle = func(context.Context, anything) (bus.Reply, error) { return bus.Reply{Settled: true}, nil }
	if reply, err := unkeyed.Send(t.Context(), anything{}, late); !errors.Is(err, bus.ErrExpired) || reply.Settled {
		t.Errorf("without Idempotent: got %+v, %v; want ErrExpired, not settled", reply, err)
	}
	if reply, err := unkeyed.Send(t.Context(), anything{}); err != nil || reply.Settled {
		t.Errorf("Settled set by the handler: got %+v, %v; want it cleared", reply, err)
	}
}
