package main

import (
	"errors"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/projection"
)

// Nothing in this file knows about tenants or shards.

// Post is a deposit, or a withdrawal if Cents is negative.
type Post struct{ Cents int64 }

// Posted is the event of an accepted Post.
type Posted struct{ Cents int64 }

var ErrFunds = errors.New("insufficient funds")

func (c Post) Decide(balance int64) ([]Posted, error) {
	if balance+c.Cents < 0 {
		return nil, ErrFunds
	}
	return []Posted{Posted(c)}, nil
}

var (
	Events      = eventstore.NewCatalog(eventstore.TypeOf[Posted]("account.posted"))
	AccountType = aggregate.Define("account", func(balance int64, e Posted) int64 { return balance + e.Cents }, Events)
	Balances    = projection.View[string, int64]{
		Name: "balance", Version: 1, Events: Events,
		Folds: []projection.Fold[string, int64]{
			projection.Of(func(balance int64, e Posted) int64 { return balance + e.Cents }),
		},
	}
)

func register(app *daybook.App) {
	daybook.Command(app, "account.post", daybook.Aggregate(app, AccountType), Post.Decide)
	app.Project(Balances)
}
