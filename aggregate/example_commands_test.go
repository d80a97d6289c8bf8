package aggregate_test

import (
	"context"
	"errors"
	"fmt"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/memory"
)

// A client that got no response resends its command with the same key, and the command takes effect once. A refusal is
// repeated too, even though the account has enough money by then. ForRequest makes it an error to reuse a key for a
// different command.
func ExampleWithIdempotencyKey() {
	ctx := context.Background()
	accounts := aggregate.NewRepository(memory.New(memory.Config{}), Type)

	send := func(key string, command interface {
		Decide(Account) ([]Event, error)
	}) {
		request := fmt.Appendf(nil, "%T%+v", command, command) // in a server: the route and body of the request
		result, err := accounts.Handle(ctx, "ada", command.Decide,
			aggregate.WithIdempotencyKey(key, aggregate.ForRequest(request)), aggregate.Refuses("insufficient_funds", ErrFunds))
		if errors.Is(err, eventstore.ErrReusedKey) {
			fmt.Printf("%s: the key belongs to a different command\n", key)
			return
		}
		fmt.Printf("%s: balance %d at version %d, repeated: %v, error: %v\n", key, result.State.Balance, result.Version, result.Repeated, err)
		var refused *aggregate.RefusedError
		if errors.As(err, &refused) {
			fmt.Println("  known as", refused.Code, errors.Is(err, ErrFunds))
		}
	}
	send("too-early", Withdraw{Cents: 40})
	send("salary", Deposit{Cents: 100})
	send("rent", Withdraw{Cents: 70})
	send("salary", Deposit{Cents: 100})
	send("too-early", Withdraw{Cents: 40})
	send("salary", Deposit{Cents: 99900})
	// Output:
	// too-early: balance 0 at version 0, repeated: false, error: account: not enough money
	// salary: balance 100 at version 1, repeated: false, error: <nil>
	// rent: balance 30 at version 2, repeated: false, error: <nil>
	// salary: balance 100 at version 1, repeated: true, error: <nil>
	// too-early: balance 0 at version 0, repeated: true, error: account: not enough money
	//   known as insufficient_funds true
	// salary: the key belongs to a different command
}

// A deposit conflicts with a withdrawal from another process. A withdrawal cannot invalidate a deposit, so the deposit
// is appended after it without being decided again.
func ExampleUnaffected() {
	ctx := context.Background()
	var (
		deposited = eventstore.TypeOf[Deposited]("account.deposited")
		withdrawn = eventstore.TypeOf[Withdrawn]("account.withdrawn")
		typ       = aggregate.Define("account", Account.Evolve, eventstore.NewCatalog(deposited, withdrawn),
			aggregate.Unaffected(deposited, deposited, withdrawn), // a deposit is always valid
			aggregate.Unaffected(withdrawn, deposited))            // a withdrawal stays valid after a deposit
	)
	store := memory.New(memory.Config{})
	here := aggregate.NewRepository(store, typ)
	elsewhere := aggregate.NewRepository(store, typ, aggregate.WithoutLanes()) // does not wait for commands of this process
	if _, err := here.Handle(ctx, "ada", Deposit{Cents: 100}.Decide); err != nil {
		fmt.Println(err)
	}
	result, err := here.Handle(ctx, "ada", func(a Account) ([]Event, error) {
		fmt.Println("decided at", a.Balance)
		if _, err := elsewhere.Handle(ctx, "ada", Withdraw{Cents: 60}.Decide); err != nil {
			fmt.Println(err)
		}
		return Deposit{Cents: 5}.Decide(a)
	})
	fmt.Println(result.State.Balance, result.Version, "attempts:", result.Attempts, "merged:", result.Merged, err)
	// Output:
	// decided at 100
	// 45 3 attempts: 1 merged: 1 <nil>
}

// The caller has seen version 1 and requires that version, as an If-Match header does.
func ExampleIfVersion() {
	ctx := context.Background()
	accounts := aggregate.NewRepository(memory.New(memory.Config{}), Type)
	seen := eventstore.Exactly(1)
	for _, claim := range []eventstore.ExpectedVersion{eventstore.NoStream, seen, seen} {
		result, err := accounts.Handle(ctx, "ada", Deposit{Cents: 10}.Decide, aggregate.IfVersion(claim))
		fmt.Println(result.Version, err)
	}
	// Output:
	// 1 <nil>
	// 2 <nil>
	// 2 aggregate: account-ada is at version 2, not at version 1
}
