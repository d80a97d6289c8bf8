package bus_test

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
)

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
