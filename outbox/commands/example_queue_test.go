package commands_test

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/command/dispatch"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/outbox/commands"
)

// Deposited is the event that records a deposit.
type Deposited struct{ Cents int64 }

// Account is the state of an account.
type Account struct{ Cents int64 }

// Evolve adds a deposit to the balance.
func (a Account) Evolve(e Deposited) Account { a.Cents += e.Cents; return a }

// Deposit is the command that pays money into an account.
type Deposit struct {
	Account string
	Cents   int64
}

// Decide accepts every deposit.
func (d Deposit) Decide(Account) ([]Deposited, error) { return []Deposited{{d.Cents}}, nil }

var (
	accounts = aggregate.Define("account", Account.Evolve, eventstore.NewCatalog(eventstore.TypeOf[Deposited]("account.deposited")))
	deposit  = bus.TypeOf[Deposit]("account.deposit")
)

// withStore runs an example against a temporary PostgreSQL database.
func withStore(f func(ctx context.Context, pool *pgxpool.Pool, store *postgres.Store, b *bus.Bus) error) {
	livetest.Example(func(ctx context.Context, pool *pgxpool.Pool, store *postgres.Store) error {
		b := bus.New(bus.Config{}, bus.Idempotent(store))
		bus.HandleAggregate(b, deposit, aggregate.NewRepository(store, accounts), func(d Deposit) string { return d.Account }, Deposit.Decide)
		return f(ctx, pool, store, b)
	})
}

// This example enqueues a command and watches its operation until a dispatcher has executed it. Enqueuing it again with
// the same key returns the same operation and has no second effect.
func ExampleQueue() {
	withStore(func(ctx context.Context, pool *pgxpool.Pool, store *postgres.Store, b *bus.Bus) error {
		queue, err := dispatch.NewQueue(pool, dispatch.QueueConfig{Wake: store.Wake})
		if err != nil {
			return err
		}
		dispatcher, err := dispatch.NewDispatcher(pool, dispatch.Local(store.Outbox()), b, dispatch.Config{})
		if err != nil {
			return err
		}
		running, stop := context.WithCancel(ctx)
		defer stop()
		ended := make(chan error, 1)
		go func() { ended <- dispatcher.Run(running) }() // run one in each worker process

		for range 2 {
			command, err := b.Prepare(ctx, Deposit{"42", 100}, bus.WithKey("order 7"), bus.InScope("shop"))
			if err != nil {
				return err
			}
			id, err := queue.Enqueue(ctx, command)
			if err != nil {
				return err
			}
			var last bus.Operation
			for operation, err := range queue.Watch(ctx, "shop", id) {
				if err != nil {
					return err
				}
				last = operation
			}
			fmt.Println(last.Type, last.State, last.Stream, last.Version)
		}
		stop()
		return <-ended
	})
	// Output:
	// account.deposit done account-42 1
	// account.deposit done account-42 1
}

// This example enqueues a command in the application's own transaction. The result will be sent to the topic
// "deposits".
func ExampleEnqueue() {
	withStore(func(ctx context.Context, pool *pgxpool.Pool, _ *postgres.Store, b *bus.Bus) error {
		command, err := b.Prepare(ctx, Deposit{"42", 100}, bus.ReplyTo("deposits"))
		if err != nil {
			return err
		}
		err = pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
			// Run the application's own statements here.
			return commands.Enqueue(ctx, tx, command) // call it last, just before the commit
		})
		fmt.Println(err)
		return err
	})
	// Output: <nil>
}

// A handler reports its progress, which watchers of the operation see.
func ExampleProgress() {
	b := bus.New(bus.Config{})
	bus.Handle(b, deposit, func(ctx context.Context, d Deposit) (bus.Reply, error) {
		commands.Progress(ctx, 0.5, "counted half of the coins")
		return bus.Reply{}, nil
	})
	fmt.Println(b.Types())
	// Output: [account.deposit]
}
