package bus_test

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore/memory"
	"github.com/daybook-go/daybook/internal/command/buses"
)

type openTill struct{}

func (openTill) Decide(t till) ([]event, error) { return payIn{Cents: 1}.Decide(t) }

func TestNewIDFollowsTheKeyThatMiddlewareSets(t *testing.T) {
	setKey := func(next bus.Handler) bus.Handler {
		return func(ctx context.Context, c *bus.Command) (bus.Reply, error) {
			c.Key = "from middleware"
			return next(ctx, c)
		}
	}
	f := newFixture(t, buses.Config{}, func(store *memory.Store) []bus.Middleware { return []bus.Middleware{setKey, bus.Idempotent(store)} })
	bus.HandleAddressed(f.Bus, bus.TypeOf[openTill]("till.open"), f.tills, openTill.Decide, aggregate.NewID())
	first, firstErr := f.Send(t.Context(), openTill{})
	again, err := f.Send(t.Context(), openTill{})
	if firstErr != nil || err != nil || !again.Repeated || again.Stream != first.Stream {
		t.Errorf("got %+v, %v and then %+v, %v; want a duplicate", first, firstErr, again, err)
	}
}

func TestCommandStoredBeforeNewIDKeepsItsTarget(t *testing.T) {
	f := newFixture(t, buses.Config{}, idempotent)
	bus.HandleAddressed(f.Bus, bus.TypeOf[openTill]("till.open"), f.tills, openTill.Decide, aggregate.NewID())
	if reply, err := f.Dispatch(t.Context(), bus.Command{Type: "till.open", Payload: openTill{}, Target: "till-7"}); err != nil || reply.Stream.ID != "7" {
		t.Errorf("got %+v, %v; want the till 7", reply, err)
	}
}

func TestHandleAggregateRefusesNewID(t *testing.T) {
	defer func() {
		if got := fmt.Sprint(recover()); !strings.Contains(got, "use HandleAddressed") {
			t.Errorf("got the panic %q, want the remedy", got)
		}
	}()
	f := newFixture(t, buses.Config{}, idempotent)
	bus.HandleAggregate(f.Bus, bus.TypeOf[openTill]("till.open"), f.tills, func(openTill) string { return "1" }, openTill.Decide, aggregate.NewID())
}
