package operations

import (
	"context"
	"errors"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/saga"
	sagaadmin "github.com/daybook-go/daybook/saga/admin"
)

type (
	Rented      struct{ Name string }
	Rent        Rented
	TakeBond    struct{}
	ReleaseBond Rented
)

var (
	errNoBond    = errors.New("the bond is not covered")
	rentalEvents = eventstore.NewCatalog(eventstore.TypeOf[Rented]("rental.rented"))
	rentalType   = aggregate.Define("rental", func(n int, _ Rented) int { return n + 1 }, rentalEvents, aggregate.Refuses("no_bond", errNoBond))

	bond = saga.Define(saga.Process[Rented]{
		Name: "bond", Version: 1, Events: rentalEvents,
		Start: saga.StartOn(func(e saga.Event[Rented]) Rented { return e.Payload }),
		Steps: []saga.Step[Rented]{{
			Name: "take",
			Do:   saga.Send(func(Rented) (string, TakeBond) { return "bond", TakeBond{} }),
			Undo: saga.Send(func(r Rented) (string, ReleaseBond) { return "bond", ReleaseBond(r) }),
		}},
	})
)

// refusedSteps has a step that was refused after a possible effect. Its undo is refused until it is repaired.
var refusedSteps = feature{
	name: "refused steps",
	register: func(s *shop) {
		rentals := daybook.Aggregate(s.App, rentalType)
		daybook.Command(s.App, "rental.rent", rentals, func(c Rent, _ int) ([]Rented, error) { return []Rented{Rented(c)}, nil })
		daybook.Handle(s.App, "bond.take", func(ctx context.Context, _ string, _ TakeBond) (bus.Reply, error) {
			_, err := rentals.Handle(ctx, "bond", func(int) ([]Rented, error) { return nil, errNoBond })
			return bus.Reply{}, bus.Permanent(err)
		}, bus.CallsOut())
		daybook.Handle(s.App, "bond.release", func(_ context.Context, _ string, c ReleaseBond) (bus.Reply, error) {
			if s.outside.rejects(c.Name) {
				return bus.Reply{}, bus.Refuse("locked", errors.New("the bond is locked"))
			}
			return bus.Reply{}, nil
		}, bus.WithoutKey(), bus.CallsOut())
		s.Sagas(saga.FromNow(bond))
	},
	fill: func(t *tenant) {
		t.mustSend("bike", Rent{"bad bond of " + t.mark("bike")})
		t.catchUp()
	},
	read: func(t *tenant) {
		e, err := sagaadmin.Explain(t.Context(), t.shop().pool, "bond", t.sagaKey("bike"))
		t.note("instance bike", []any{e.State, "stuck:", e.Stuck, describeSteps(e)}, err)
	},
	finish: func(t *tenant) {
		t.outside.repair("bad bond of " + t.mark("bike"))
		_, err := t.sagaOperator().Retry(t.Context(), sagaadmin.Of("bond", t.sagaKey("bike")), "take")
		t.note("retry of the undo accepted", err == nil, nil)
		t.catchUp()
	},
}
