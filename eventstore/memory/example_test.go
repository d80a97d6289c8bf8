package memory_test

import (
	"context"
	"fmt"
	"log"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/memory"
)

type (
	Account   struct{ Balance int64 } // the state
	Deposit   struct{ Cents int64 }   // a command
	Deposited struct{ Cents int64 }   // an event
)

func (a Account) Evolve(e Deposited) Account          { return Account{a.Balance + e.Cents} }
func (c Deposit) Decide(Account) ([]Deposited, error) { return []Deposited{{c.Cents}}, nil }

var (
	Events      = eventstore.NewCatalog(eventstore.TypeOf[Deposited]("account.deposited"))
	AccountType = aggregate.Define("account", Account.Evolve, Events)
)

// A repository on the in-memory store needs no database.
func Example() {
	store := memory.New(memory.Config{})
	accounts := aggregate.NewRepository(store, AccountType)

	result, err := accounts.Handle(context.Background(), "ada", Deposit{Cents: 100}.Decide)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Printf("version %d: %+v\n", result.Version, result.State)
	// Output: version 1: {Balance:100}
}
