package bus_test

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
)

func wantRepeated(t *testing.T, want bool) func(bus.Reply, error) {
	return func(reply bus.Reply, err error) {
		t.Helper()
		if err != nil || reply.Repeated != want {
			t.Errorf("got Repeated %v, want %v; error: %v", reply.Repeated, want, err)
		}
	}
}

func TestContextKeyIsComparedWithTheCommand(t *testing.T) {
	t.Parallel()
	f := newFixture(t, bus.Config{}, noMiddleware)
	send := func(key string, cents int64) (bus.Reply, error) {
		return f.Send(aggregate.ContextWithIdempotencyKey(t.Context(), key), payIn{"a", cents})
	}
	wantRepeated(t, false)(send("k", 100))
	wantRepeated(t, true)(send("k", 100))
	_, err := send("k", 99900)
	wantError(t, err, eventstore.ErrReusedKey)

	// Earlier releases stored such a key without a request.
	if _, err := f.tills.Handle(t.Context(), "a", payIn{"a", 100}.Decide, aggregate.WithIdempotencyKey("old")); err != nil {
		t.Fatal(err)
	}
	wantRepeated(t, true)(send("old", 100))
}

func TestKeyPassedOnByAHandler(t *testing.T) {
	t.Parallel()
	f := newFixture(t, bus.Config{}, noMiddleware)
	derived := ""
	f.handle = func(ctx context.Context, _ anything) (bus.Reply, error) {
		c, _ := bus.CommandFrom(ctx)
		result, err := f.tills.Handle(aggregate.ContextWithIdempotencyKey(ctx, cmp.Or(derived, c.Key)), "a", payIn{Cents: 1}.Decide)
		return bus.Reply{Repeated: result.Repeated}, err
	}
	wantRepeated(t, false)(f.Send(t.Context(), anything{"100"}, bus.WithKey("k")))
	_, err := f.Send(t.Context(), anything{"99900"}, bus.WithKey("k"))
	wantError(t, err, eventstore.ErrReusedKey)

	derived = "welcome bonus" // shared by different commands on purpose
	wantRepeated(t, false)(f.Send(t.Context(), anything{"sign up"}))
	wantRepeated(t, true)(f.Send(t.Context(), anything{"first order"}))
}

func TestKeyIsComparedWithTheAddress(t *testing.T) {
	t.Parallel()
	f := newFixture(t, bus.Config{}, idempotent)
	send := func(key, to string) (bus.Reply, error) {
		return f.Send(t.Context(), anything{}, bus.WithKey(key), bus.To(to))
	}
	wantRepeated(t, false)(send("k", "ada"))
	wantRepeated(t, true)(send("k", "ada"))
	_, err := send("k", "bob")
	wantError(t, err, eventstore.ErrReusedKey)

	// Earlier releases stored type and data only.
	c, err := f.Encode(anything{})
	if err != nil {
		t.Fatal(err)
	}
	old := aggregate.WithIdempotencyKey("old", aggregate.ForRequest(append([]byte(c.Type+"\x00"), c.Data...)))
	if _, err := f.tills.Handle(t.Context(), "any", payIn{Cents: 1}.Decide, old); err != nil {
		t.Fatal(err)
	}
	wantRepeated(t, true)(send("old", "ada"))
}

func TestUnusedKeyIsAnError(t *testing.T) {
	f := newFixture(t, bus.Config{}, idempotent)
	f.handle = func(context.Context, anything) (bus.Reply, error) { return bus.Reply{}, nil }
	_, err := f.Send(t.Context(), anything{})
	var unused *bus.KeyUnusedError
	if !errors.As(err, &unused) || unused.Type != "test.anything" || !strings.Contains(err.Error(), "bus.WithoutKey()") {
		t.Fatalf("got %v, want a KeyUnusedError that names the type and the remedy", err)
	}
	wantError(t, err, bus.ErrKeyUnused)
	// A handler's error is returned unchanged.
	mine := errors.New("mine")
	f.handle = func(context.Context, anything) (bus.Reply, error) { return bus.Reply{}, mine }
	if _, err := f.Send(t.Context(), anything{}); err != mine {
		t.Fatalf("got %v, want the handler's error", err)
	}
	// Transact also uses the key.
	f.handle = func(ctx context.Context, _ anything) (bus.Reply, error) {
		receipt, err := aggregate.Transact(ctx, f.store, func(work *aggregate.Work) error { return nil })
		return bus.Reply{Token: receipt.Token, Repeated: receipt.Repeated}, err
	}
	for i := range 2 {
		if reply, err := f.Send(t.Context(), anything{}, bus.WithKey("k")); err != nil || reply.Repeated != (i == 1) {
			t.Fatalf("call %d: got %+v, %v; want only the second call marked as repeated", i, reply, err)
		}
	}
}
