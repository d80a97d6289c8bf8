package dispatch

import (
	"context"
	"fmt"
	"testing"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/outbox/commands"
)

func TestPermanentOverridesTheRefusalThatItWraps(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	type wrapped struct{ N int64 }
	bus.Handle(f.bus, bus.TypeOf[wrapped]("till.wrapped"), func(ctx context.Context, c wrapped) (bus.Reply, error) {
		_, err := f.tills.Handle(ctx, "a", add{"a", c.N}.Decide)
		return bus.Reply{}, bus.Permanent(err)
	})
	f.run(Config{})
	for _, cause := range []error{
		&aggregate.RefusedError{Code: "no"}, bus.Refuse("no", errDown), aggregate.ErrVersion, eventstore.ErrStreamClosed, personal.ErrForgotten,
		bus.ErrForbidden, bus.ErrExpired,
	} {
		f.failWith(bus.Permanent(fmt.Errorf("record the charge: %w", cause)))
		if o := f.awaitState(f.send(anything{"a"}), bus.OperationFailed); o.Code != commands.CodePermanent {
			t.Errorf("%v: got code %q, want %q", cause, o.Code, commands.CodePermanent)
		}
	}
	for range 2 { // a refusal under the command's own key, and its repeat
		if reply, err := f.bus.Send(t.Context(), wrapped{-1}, bus.WithKey("k")); bus.StateOf(reply, err) != bus.OperationRefused || !reply.Stored {
			t.Errorf("got %+v, %v; want a stored refusal", reply, err)
		}
	}
	f.awaitState(f.send(wrapped{-1}), bus.OperationRefused)
}
