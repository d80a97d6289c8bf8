package bus_test

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/buses"
)

func TestVersionOfAHandlerDoesNotReplaceThatOfItsCommand(t *testing.T) {
	for name, c := range map[string]struct {
		own, sent eventstore.ExpectedVersion
		want      error
	}{
		"both hold":        {eventstore.NoStream, eventstore.NoStream, nil},
		"stale command":    {eventstore.NoStream, eventstore.Exactly(7), aggregate.ErrVersion},
		"stale handler":    {eventstore.Exactly(7), eventstore.NoStream, aggregate.ErrVersion},
		"handler opts out": {eventstore.AnyVersion, eventstore.Exactly(7), nil},
	} {
		f := newFixture(t, buses.Config{}, idempotent)
		f.handle = func(ctx context.Context, _ anything) (bus.Reply, error) {
			_, err := f.tills.Handle(ctx, "1", payIn{Cents: 1}.Decide, aggregate.IfVersion(c.own))
			return bus.Reply{}, err
		}
		if _, err := f.Send(t.Context(), anything{}, bus.To("1"), bus.IfVersion(c.sent)); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
	}
}

func TestUncheckedExpectedVersionStopsTheWrite(t *testing.T) {
	for name, c := range map[string]struct {
		target   string
		compares bool
		want     error
	}{
		"addressed member": {"1", false, nil},
		"own comparison":   {"other", true, nil},
		"unchecked":        {"other", false, aggregate.ErrMisuse},
	} {
		f := newFixture(t, buses.Config{}, idempotent)
		f.handle = func(ctx context.Context, _ anything) (bus.Reply, error) {
			_, err := aggregate.Transact(ctx, f.store, func(w *aggregate.Work) error {
				till := f.tills.In(w, "1")
				if c.compares {
					if _, err := till.Version(); err != nil {
						return err
					}
				}
				return till.Decide(payIn{Cents: 1}.Decide)
			})
			return bus.Reply{}, err
		}
		for _, version := range []eventstore.ExpectedVersion{eventstore.NoStream, eventstore.NoStream, eventstore.Exactly(1)} {
			if _, err := f.Send(t.Context(), anything{}, bus.To(c.target), bus.WithKey(fmt.Sprint(version)), bus.IfVersion(version)); !errors.Is(err, c.want) {
				t.Errorf("%s: got %v, want %v", name, err, c.want)
			}
		}
	}
}
