package commands_test

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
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

// withApp calls f while an App runs on a temporary database.
func withApp(register func(*daybook.App), f func(ctx context.Context, app *daybook.App) error) {
	livetest.Example(func(ctx context.Context, pool *pgxpool.Pool) error {
		app := daybook.New(pool, daybook.Config{})
		register(app)
		if err := app.Migrate(ctx); err != nil {
			return err
		}
		return app.Run(ctx, func(ctx context.Context) error { return f(ctx, app) })
	})
}

func registerDeposit(app *daybook.App) {
	bus.HandleAggregate(app.Bus(), deposit, daybook.Aggregate(app, accounts), func(d Deposit) string { return d.Account }, Deposit.Decide)
}

// This example enqueues a command and watches its operation until a dispatcher has executed it. Enqueuing it again with
// the same key returns the same operation and has no second effect.
func ExampleQueue() {
	withApp(registerDeposit, func(ctx context.Context, app *daybook.App) error {
		queue := app.Queue()
		for range 2 {
			command, err := app.Bus().Prepare(ctx, Deposit{"42", 100}, bus.WithKey("order 7"), bus.InScope("shop"))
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
		return nil
	})
	// Output:
	// account.deposit done account-42 1
	// account.deposit done account-42 1
}

// This example enqueues a command in the application's own transaction. The result will be sent to the topic
// "deposits".
func ExampleEnqueue() {
	withApp(registerDeposit, func(ctx context.Context, app *daybook.App) error {
		command, err := app.Bus().Prepare(ctx, Deposit{"42", 100}, bus.ReplyTo("deposits"))
		if err != nil {
			return err
		}
		err = pgx.BeginFunc(ctx, app.Pool(), func(tx pgx.Tx) error {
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
	register := func(app *daybook.App) {
		daybook.Handle(app, "account.deposit", func(ctx context.Context, _ string, d Deposit) (bus.Reply, error) {
			commands.Progress(ctx, 0.5, "counted half of the coins")
			fmt.Println("counted", d.Cents)
			return bus.Reply{}, nil
		}, bus.WithoutKey())
	}
	withApp(register, func(ctx context.Context, app *daybook.App) error {
		if _, err := app.Enqueue(ctx, "42", Deposit{Cents: 100}); err != nil {
			return err
		}
		return app.WaitIdle(ctx)
	})
	// Output: counted 100
}
