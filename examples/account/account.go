package main

import (
	"errors"
	"fmt"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/projection"
)

// Event is a fact about an account: Deposited or Withdrawn.
//
//sumtype:decl
type Event interface{ accountEvent() }

// Deposited and Withdrawn are the stored events.
type (
	Deposited struct{ Amount int64 }
	Withdrawn struct{ Amount int64 }
)

func (Deposited) accountEvent() {}
func (Withdrawn) accountEvent() {}

// Account is the state that commands decide on. It is not stored: loading an account applies its events.
type Account struct{ Balance int64 }

// region readme-domain

// Evolve applies one event to the state.
func (a Account) Evolve(e Event) Account {
	switch e := e.(type) {
	case Deposited:
		a.Balance += e.Amount
	case Withdrawn:
		a.Balance -= e.Amount
	}
	return a
}

// Withdraw returns a decision that withdraws amount, or fails with ErrRejected if the balance is too low.
func Withdraw(amount int64) func(Account) ([]Event, error) {
	return func(a Account) ([]Event, error) {
		if amount > a.Balance {
			return nil, fmt.Errorf("%w, balance %d", ErrRejected, a.Balance)
		}
		return []Event{Withdrawn{amount}}, nil
	}
}

// Type defines the aggregate: its stream category and the stored names of its events.
var Type = aggregate.Define("account", Account.Evolve, eventstore.NewCatalog(
	eventstore.TypeOf[Deposited]("account.deposited"), eventstore.TypeOf[Withdrawn]("account.withdrawn")))

// endregion

// ErrRejected refuses a withdrawal. Handle returns the errors of a decision unchanged.
var ErrRejected = errors.New("rejected")

// Deposit returns a decision that adds amount to the account.
func Deposit(amount int64) func(Account) ([]Event, error) {
	return func(Account) ([]Event, error) { return []Event{Deposited{amount}}, nil }
}

// The example has its own schemas, because other examples store different events in the category "account".
const (
	storeSchema = "account_example"
	viewSchema  = "account_example_views"
)

// Balances is a read model: a table with a row per account.
var Balances = projection.View[string, int64]{
	Name: "account_balances", Version: 1, Events: Type.Catalog(), StoreSchema: storeSchema, Schema: viewSchema,
	Folds: []projection.Fold[string, int64]{
		projection.Of(func(b int64, e Deposited) int64 { return b + e.Amount }),
		projection.Of(func(b int64, e Withdrawn) int64 { return b - e.Amount }),
	},
}

// Line is the key of a row in Withdrawals.
type Line struct {
	Account string
	Version int64
}

// Withdrawals is a read model with a row per withdrawal. The program installs it late, to show that a new read model is
// built from the existing events.
var Withdrawals = projection.View[Line, int64]{
	Name: "account_withdrawals", Version: 1, Events: Type.Catalog(), StoreSchema: storeSchema, Schema: viewSchema,
	Folds: []projection.Fold[Line, int64]{
		projection.On(
			func(e projection.Event[Withdrawn]) Line { return Line{e.Stream.ID, int64(e.Version)} },
			func(_ int64, e projection.Event[Withdrawn]) int64 { return e.Payload.Amount }),
	},
}
