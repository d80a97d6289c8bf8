package main

import (
	"errors"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/projection"
)

// region domain

// Event is a fact about an account.
//
//sumtype:decl
type Event interface{ accountEvent() }

type (
	Deposited struct{ Cents int64 }
	Withdrawn struct{ Cents int64 }
)

func (Deposited) accountEvent() {}
func (Withdrawn) accountEvent() {}

// Account is the state that commands decide on.
type Account struct{ Balance int64 }

// Evolve applies one event to the state.
func (a Account) Evolve(e Event) Account {
	switch e := e.(type) {
	case Deposited:
		a.Balance += e.Cents
	case Withdrawn:
		a.Balance -= e.Cents
	}
	return a
}

// Commands return new events, or an error to refuse.
type (
	Deposit  struct{ Cents int64 }
	Withdraw struct{ Cents int64 }
)

var (
	ErrAmount = errors.New("amount must be positive")
	ErrFunds  = errors.New("insufficient funds")
)

func (c Deposit) Decide(Account) ([]Event, error) {
	if c.Cents <= 0 {
		return nil, ErrAmount
	}
	return []Event{Deposited(c)}, nil
}

func (c Withdraw) Decide(a Account) ([]Event, error) {
	switch {
	case c.Cents <= 0:
		return nil, ErrAmount
	case c.Cents > a.Balance:
		return nil, ErrFunds
	}
	return []Event{Withdrawn(c)}, nil
}

// Events maps Go types to their stored names.
var Events = eventstore.NewCatalog(
	eventstore.TypeOf[Deposited]("account.deposited"),
	eventstore.TypeOf[Withdrawn]("account.withdrawn"),
)

var AccountType = aggregate.Define("account", Account.Evolve, Events)

// endregion

// region view

// Balance is one row of the view.
type Balance struct{ Cents int64 }

// Balances is the table readmodels.balance_v1, with one row per account.
var Balances = projection.View[string, Balance]{
	Name: "balance", Version: 1, Events: Events,
	Folds: []projection.Fold[string, Balance]{
		projection.Of(func(b Balance, e Deposited) Balance { return Balance{b.Cents + e.Cents} }),
		projection.Of(func(b Balance, e Withdrawn) Balance { return Balance{b.Cents - e.Cents} }),
	},
}

// endregion
