package saga_test

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/admin"
)

type (
	// MemberJoined starts the saga.
	MemberJoined struct{ Name string }
	// CardPrinted is the event that PrintCard produces.
	CardPrinted struct{ Name string }
	// PrintCard is the saga's only command.
	PrintCard struct{ Member, Name string }
	// Membership is the saga's state.
	Membership struct{ Member, Name string }
)

func joined(e saga.Event[MemberJoined]) Membership {
	return Membership{Member: e.Stream.ID, Name: e.Payload.Name}
}

// print returns no target, because the command identifies the member.
func (m Membership) print() (string, PrintCard) { return "", PrintCard(m) }

var (
	cardEvents   = eventstore.NewCatalog(eventstore.TypeOf[CardPrinted]("card.printed"))
	memberEvents = eventstore.Join(eventstore.NewCatalog(eventstore.TypeOf[MemberJoined]("member.joined")), cardEvents)
	cards        = aggregate.Define("card", func(n int, _ CardPrinted) int { return n + 1 }, cardEvents)
	printCard    = bus.TypeOf[PrintCard]("card.print")
)

// welcome completes when its command has been executed.
var welcome = saga.Define(saga.Process[Membership]{
	Name: "welcome", Version: 1, Events: memberEvents, Start: saga.StartOn(joined),
	Steps: []saga.Step[Membership]{{Name: "print-card", Do: saga.Send(Membership.print), NothingToUndo: "an unused card is harmless"}},
})

// After version 2 was installed and rolled back, an operator withdraws it so that processes with version 1 can
// continue.
func Example_withdraw() {
	livetest.Example(func(ctx context.Context, pool *pgxpool.Pool) error {
		next := saga.Define(saga.Process[Membership]{
			Name: "welcome", Version: 2, Events: memberEvents, Start: saga.StartOn(joined),
			Steps: []saga.Step[Membership]{{Name: "print-card", Do: saga.Send(Membership.print), Pivot: true}},
		})
		app := daybook.New(pool, daybook.Config{})
		bus.HandleAggregate(app.Bus(), printCard, daybook.Aggregate(app, cards), func(c PrintCard) string { return c.Member },
			func(c PrintCard, _ int) ([]CardPrinted, error) { return []CardPrinted{{c.Name}}, nil })
		app.Sagas(welcome, next)
		if err := app.Migrate(ctx); err != nil {
			return err
		}
		operator := admin.Operator{DB: pool, Actor: "ann", Reason: "2.0 is rolled back"}
		if err := operator.Withdraw(ctx, "welcome", 1); err != nil {
			return err
		}
		fmt.Println(operator.Withdraw(ctx, "welcome", 1))
		return nil
	})
	// Output: saga: withdraw refused: the newest version of "welcome" is 1
}
