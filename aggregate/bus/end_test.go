package bus_test

import (
	"context"
	"errors"
	"log/slog"
	"testing"

	"github.com/daybook-go/daybook/aggregate/admission"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore/memory"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/command/buses"
)

// End expires a command even if the bus could not execute it. A command that already has an outcome keeps it.
func TestEnd(t *testing.T) {
	forbidden := errors.New("not you")
	f := newFixture(t, buses.Config{}, idempotent)
	gate, err := admission.New(admission.Config{})
	if err != nil {
		t.Fatal(err)
	}
	rejecting := []bus.Middleware{
		bus.Log(slog.New(slog.DiscardHandler)), bus.Authorize(func(context.Context, *bus.Command) error { return forbidden }), bus.Validate(),
		bus.Admit(gate), bus.Idempotent(f.store),
	}
	for name, tc := range map[string]struct {
		b       *bus.Bus
		payload any
		data    []byte
	}{
		"executable":  {b: f.Bus, payload: payIn{"a", 1}},
		"unknown":     {b: buses.New(buses.Config{}, bus.Idempotent(f.store)), payload: payIn{"b", 1}},
		"not allowed": {b: newNoopBus(rejecting), payload: payIn{"c", 1}},
		"not valid":   {b: newNoopBus(rejecting), payload: payOut{"d", -1}},
		"unreadable":  {b: f.Bus, payload: payIn{"e", 1}, data: []byte{0xc1}},
		"empty":       {b: f.Bus, payload: payIn{"f", 1}, data: []byte{}},
	} {
		t.Run(name, func(t *testing.T) {
			c, err := f.Encode(tc.payload)
			if err != nil {
				t.Fatal(err)
			}
			if tc.data != nil {
				c.Data = tc.data
			}
			for range 2 {
				reply, err := inner.Of(tc.b).End(t.Context(), c)
				if wantError(t, err, bus.ErrExpired); !reply.Settled {
					t.Error("got Settled false, want true")
				}
			}
			if tc.data == nil {
				_, err = f.Dispatch(t.Context(), c)
				wantError(t, err, bus.ErrExpired)
			}
			if n := len(events(t, f.store, tillOf(tc.payload))); n != 0 {
				t.Errorf("got %d events, want 0", n)
			}
			// A command that was executed keeps its outcome.
			done, err := f.Encode(payIn{name, 1})
			if err != nil {
				t.Fatal(err)
			}
			if _, err := f.Dispatch(t.Context(), done); err != nil {
				t.Fatal(err)
			}
			if reply, err := inner.Of(tc.b).End(t.Context(), done); err != nil || !reply.Settled {
				t.Errorf("End after success: got %+v, %v; want settled without an error", reply, err)
			}
			if again, err := f.Dispatch(t.Context(), done); err != nil || !again.Repeated {
				t.Errorf("Dispatch after End: got %+v, %v; want a repeat", again, err)
			}
		})
	}
	if f.calls.Load() != 0 {
		t.Error("a handler was called")
	}
}

func newNoopBus(middleware []bus.Middleware) *bus.Bus {
	b := buses.New(buses.Config{}, middleware...)
	bus.Handle(b, payInType, noopHandler)
	bus.Handle(b, payOutType, noopHandler)
	return b
}

// End does not report Settled if it cannot store the expiry, and it rejects malformed commands.
func TestEndWithoutAKey(t *testing.T) {
	f := newFixture(t, buses.Config{}, noMiddleware)
	c, err := f.Encode(payIn{"a", 1})
	if err != nil {
		t.Fatal(err)
	}
	keyless := buses.New(buses.Config{}, bus.Idempotent(memory.New(memory.Config{})))
	bus.Handle(keyless, bus.TypeOf[payIn](payInType.Name(), bus.WithoutKey()), noopHandler)
	for _, b := range []*bus.Bus{f.Bus, keyless} {
		reply, err := inner.Of(b).End(t.Context(), c)
		if wantError(t, err, bus.ErrExpired); reply.Settled {
			t.Error("got Settled true, want false")
		}
	}
	_, err = inner.Of(f).End(t.Context(), bus.Command{Type: c.Type})
	wantError(t, err, bus.ErrInvalidCommand)
	// End also converts a panic in the middleware into an error.
	panicking := buses.New(buses.Config{Logger: slog.New(slog.DiscardHandler)}, func(bus.Handler) bus.Handler {
		return func(_ context.Context, c *bus.Command) (bus.Reply, error) {
			return bus.Reply{}, errors.New(c.Payload.(payIn).Till)
		}
	})
	var panicked *bus.PanicError
	if _, err = inner.Of(panicking).End(t.Context(), c); !errors.As(err, &panicked) {
		t.Errorf("got %v, want a PanicError", err)
	}
}
