package saga_test

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/command/dispatch"
	"github.com/daybook-go/daybook/internal/saga/sagamanager"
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

func memberBus(store *postgres.Store) *bus.Bus {
	b := bus.New(bus.Config{}, bus.Idempotent(store))
	bus.HandleAggregate(b, printCard, aggregate.NewRepository(store, cards), func(c PrintCard) string { return c.Member },
		func(c PrintCard, _ int) ([]CardPrinted, error) { return []CardPrinted{{c.Name}}, nil })
	return b
}

// Without App, run a manager for the sagas and a dispatcher for their commands.
func ExampleNewManager() {
	livetest.Example(func(ctx context.Context, pool *pgxpool.Pool, store *postgres.Store) error {
		// region running
		b := memberBus(store)
		if err := sagamanager.Install(ctx, pool, welcome); err != nil { // when you migrate
			return err
		}
		sender := dispatch.ForSagas(b, store.Outbox())
		manager, err := sagamanager.New(pool, store.Log(), sender, sagamanager.Config{Wake: store.Wake}, welcome)
		if err != nil {
			return err
		}
		dispatcher, err := dispatch.NewDispatcher(pool, dispatch.Local(store.Outbox()), b, dispatch.Config{Wake: store.Wake})
		if err != nil {
			return err
		}
		stop := runInBackground(ctx, manager.Run, dispatcher.Run, store.Run) // in every process
		// endregion

		event, err := memberEvents.Encode(MemberJoined{"Ada"})
		if err != nil {
			return err
		}
		if _, err := store.Append(ctx, eventstore.To(eventstore.NewStreamID("member", "1"), eventstore.NoStream, event)); err != nil {
			return err
		}
		if err := printResult(ctx, pool, "welcome", "1"); err != nil {
			return err
		}
		return stop()
	})
	// Output:
	// welcome 1 completed
}

// runInBackground starts the functions, and returns a function that stops them.
func runInBackground(ctx context.Context, runs ...func(context.Context) error) (stop func() error) {
	ctx, cancel := context.WithCancel(ctx)
	ended := make(chan error, len(runs))
	for _, run := range runs {
		go func() { ended <- run(ctx) }()
	}
	return func() error {
		cancel()
		var all error
		for range runs {
			all = errors.Join(all, <-ended)
		}
		return all
	}
}

// printResult waits until an instance has ended, and prints its state.
func printResult(ctx context.Context, pool *pgxpool.Pool, name, key string) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for {
		e, err := admin.Explain(ctx, pool, name, key)
		switch {
		case errors.Is(err, admin.ErrNoInstance): // it has not started yet
		case err != nil:
			return err
		case !e.EndedAt.IsZero():
			fmt.Println(e.Saga, e.Key, e.State)
			return nil
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
