package bus_test

import (
	"context"
	"errors"
	"fmt"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

var ErrFunds = errors.New("account: not enough money")

type (
	Event     interface{ isAccountEvent() }
	Deposited struct{ Cents int64 }
	Withdrawn struct{ Cents int64 }
	Frozen    struct{}
)

func (Deposited) isAccountEvent() {}
func (Withdrawn) isAccountEvent() {}
func (Frozen) isAccountEvent()    {}

// Account is the state of the aggregate.
type Account struct{ Balance int64 }

func (a Account) Evolve(e Event) Account {
	switch e := e.(type) {
	case Deposited:
		a.Balance += e.Cents
	case Withdrawn:
		a.Balance -= e.Cents
	}
	return a
}

type (
	Deposit struct {
		Account string
		Cents   int64
	}
	Withdraw struct {
		Account string
		Cents   int64
	}
)

func (c Deposit) Decide(Account) ([]Event, error) { return []Event{Deposited{c.Cents}}, nil }

func (c Withdraw) Decide(a Account) ([]Event, error) {
	if c.Cents > a.Balance {
		return nil, ErrFunds
	}
	return []Event{Withdrawn{c.Cents}}, nil
}

func (c Withdraw) Validate() error {
	if c.Cents <= 0 {
		return errors.New("cents must be positive")
	}
	return nil
}

var (
	AccountType = aggregate.Define("account", Account.Evolve, eventstore.NewCatalog(
		eventstore.TypeOf[Deposited]("account.deposited"), eventstore.TypeOf[Withdrawn]("account.withdrawn"),
		eventstore.TypeOf[Frozen]("account.frozen")),
		aggregate.Refuses("insufficient_funds", ErrFunds))

	DepositType  = bus.TypeOf[Deposit]("account.deposit")
	WithdrawType = bus.TypeOf[Withdraw]("account.withdraw", bus.EncodedAs(eventstore.JSON))
)

// withAccounts calls f with the bus of an App that has handlers for Deposit, Withdraw and Freeze.
func withAccounts(middleware []bus.Middleware, f func(ctx context.Context, b *bus.Bus)) {
	livetest.Example(func(ctx context.Context, pool *pgxpool.Pool) error {
		app := daybook.New(pool, daybook.Config{Middleware: middleware})
		defer app.Close()
		accounts := daybook.Aggregate(app, AccountType)
		bus.HandleAggregate(app.Bus(), DepositType, accounts, func(c Deposit) string { return c.Account }, Deposit.Decide)
		bus.HandleAggregate(app.Bus(), WithdrawType, accounts, func(c Withdraw) string { return c.Account }, Withdraw.Decide)
		bus.HandleAddressed(app.Bus(), bus.TypeOf[Freeze]("account.freeze"), accounts, Freeze.Decide)
		if err := app.Migrate(ctx); err != nil {
			return err
		}
		f(ctx, app.Bus())
		return nil
	})
}

// Send executes a command from a Go value, and Dispatch executes one from bytes.
func ExampleBus_Dispatch() {
	withAccounts(nil, func(ctx context.Context, b *bus.Bus) {
		reply, err := b.Send(ctx, Deposit{Account: "42", Cents: 100})
		fmt.Println(reply.Stream, reply.Version, err)

		reply, err = b.Dispatch(ctx, bus.Command{
			Type: "account.withdraw", ContentType: "application/json", Data: []byte(`{"Account":"42","Cents":40}`),
		})
		fmt.Println(reply.Stream, reply.Version, err)

		reply, err = b.Send(ctx, Withdraw{Account: "42", Cents: 500})
		fmt.Println(reply.Stream, reply.Version, err)

		_, err = b.Send(ctx, Withdraw{Account: "42"})
		fmt.Println(errors.Is(err, bus.ErrInvalidCommand), errors.Unwrap(err))
	})
	// Output:
	// account-42 1 <nil>
	// account-42 2 <nil>
	// account-42 2 account: not enough money
	// true cents must be positive
}

// A command with a key takes effect once. A repeat gets the first outcome, even if that was a refusal.
func ExampleWithKey() {
	withAccounts(nil, func(ctx context.Context, b *bus.Bus) {
		show := func(reply bus.Reply, err error) {
			fmt.Printf("version %d, repeated %t, ErrFunds %t, error: %v\n", reply.Version, reply.Repeated, errors.Is(err, ErrFunds), err)
		}
		show(b.Send(ctx, Withdraw{Account: "42", Cents: 60}, bus.WithKey("first")))
		show(b.Send(ctx, Deposit{Account: "42", Cents: 100}, bus.WithKey("second")))
		show(b.Send(ctx, Deposit{Account: "42", Cents: 100}, bus.WithKey("second")))
		show(b.Send(ctx, Withdraw{Account: "42", Cents: 60}, bus.WithKey("first")))

		_, err := b.Send(ctx, Withdraw{Account: "42", Cents: 70}, bus.WithKey("first"))
		fmt.Println("key reused:", errors.Is(err, eventstore.ErrReusedKey))
	})
	// Output:
	// version 0, repeated false, ErrFunds true, error: account: not enough money
	// version 1, repeated false, ErrFunds false, error: <nil>
	// version 1, repeated true, ErrFunds false, error: <nil>
	// version 0, repeated true, ErrFunds true, error: account: not enough money
	// key reused: true
}

// Custom middleware wraps the next handler. This one prints the outcome of each command, including those that Authorize
// rejects.
func ExampleMiddleware() {
	printOutcome := func(next bus.Handler) bus.Handler {
		return func(ctx context.Context, c *bus.Command) (bus.Reply, error) {
			reply, err := next(ctx, c)
			fmt.Printf("%s ended as %s\n", c.Type, bus.StateOf(reply, err))
			return reply, err
		}
	}
	signedIn := bus.Authorize(func(_ context.Context, c *bus.Command) error {
		if c.Metadata.Actor == "" {
			return errors.New("the sender is not signed in")
		}
		return nil
	})
	withAccounts([]bus.Middleware{printOutcome, signedIn}, func(ctx context.Context, b *bus.Bus) {
		_, err := b.Send(ctx, Deposit{Account: "42", Cents: 100})
		fmt.Println(err != nil)
		ada := eventstore.WithMetadata(ctx, eventstore.Metadata{Actor: "ada"})
		_, err = b.Send(ada, Deposit{Account: "42", Cents: 100})
		fmt.Println(err != nil)
	})
	// Output:
	// account.deposit ended as refused
	// true
	// account.deposit ended as done
	// false
}

// Prepare encodes a command so that it can be stored, and dispatched later by any process.
func ExampleBus_Prepare() {
	withAccounts(nil, func(ctx context.Context, b *bus.Bus) {
		ada := eventstore.WithMetadata(ctx, eventstore.Metadata{Tenant: "acme", Actor: "ada"})
		c, err := b.Prepare(ada, Withdraw{Account: "42", Cents: 40}, bus.WithKey("k-1"))
		fmt.Println(c.Type, string(c.Data), err)
		fmt.Println("ordered by", c.Target, "in scope", c.Scope, "with key", c.Key)

		_, err = b.Dispatch(ctx, c)
		fmt.Println(err)
	})
	// Output:
	// account.withdraw {"Account":"42","Cents":40} <nil>
	// ordered by account-42 in scope acme/ada with key k-1
	// account: not enough money
}

// Freeze has no account ID. The sender passes one with bus.To.
type Freeze struct{ Reason string }

func (Freeze) Decide(Account) ([]Event, error) { return []Event{Frozen{}}, nil }

// The address selects the aggregate. A prepared command keeps its address in Target.
func ExampleHandleAddressed() {
	withAccounts(nil, func(ctx context.Context, b *bus.Bus) {
		reply, err := b.Send(ctx, Freeze{"lost card"}, bus.To("42"))
		fmt.Println(reply.Stream, reply.Version, err)

		c, err := b.Prepare(ctx, Freeze{"lost card"}, bus.To("43"))
		fmt.Println(c.Target, err)
		reply, err = b.Dispatch(ctx, c)
		fmt.Println(reply.Stream, reply.Version, err)

		_, err = b.Send(ctx, Freeze{"lost card"})
		fmt.Println(errors.Unwrap(err))
	})
	// Output:
	// account-42 1 <nil>
	// account-43 <nil>
	// account-43 1 <nil>
	// eventstore: Command.To "" is empty, but this command needs an address: pass the aggregate's ID to bus.To, App.Send or App.Enqueue
}

// If the payload contains the aggregate's ID, To is optional and must equal that ID.
func ExampleTo() {
	withAccounts(nil, func(_ context.Context, b *bus.Bus) {
		for _, to := range []string{"", "42", "43"} {
			c, err := b.Encode(Deposit{Account: "42", Cents: 100}, bus.To(to))
			fmt.Println(c.Target, errors.Unwrap(err))
		}
	})
	// Output:
	// account-42 <nil>
	// account-42 <nil>
	//  eventstore: Command.To "43" differs from "42", the address in the payload: omit bus.To, or pass the payload's address
}

// The handler passes the ID of the original payment to the provider as the idempotency key, so two compensations cause
// one refund.
func ExampleUndoes() {
	type Refund struct{ Cents int64 }
	livetest.Example(func(ctx context.Context, pool *pgxpool.Pool) error {
		app := daybook.New(pool, daybook.Config{})
		defer app.Close()
		daybook.Handle(app, "payment.refund", func(ctx context.Context, _ string, _ Refund) (bus.Reply, error) {
			c, _ := bus.CommandFrom(ctx)
			fmt.Println("POST /refunds, Idempotency-Key:", c.Undoes)
			return bus.Reply{}, nil
		}, bus.WithoutKey())
		if err := app.Migrate(ctx); err != nil {
			return err
		}
		payment := uuid.MustParse("7d444840-9dc0-11d1-b245-5ffdce74fad2")
		for range 2 {
			if _, err := app.Send(ctx, "42", Refund{500}, bus.Undoes(payment)); err != nil {
				return err
			}
		}
		return nil
	})
	// Output:
	// POST /refunds, Idempotency-Key: 7d444840-9dc0-11d1-b245-5ffdce74fad2
	// POST /refunds, Idempotency-Key: 7d444840-9dc0-11d1-b245-5ffdce74fad2
}
