package main

import (
	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/projection"
)

// region events

// PaidV1 is the event as the first release declared it. A real application would edit the type in place.
type PaidV1 struct {
	Customer string `privacy:"subject"`
	Email    string `privacy:"personal"`
	Amount   int64
}

// Paid is the same event after Amount was renamed.
type Paid struct {
	Customer string `privacy:"subject"`
	Email    string `privacy:"personal"`
	Sum      int64
}

var (
	original   = eventstore.TypeOf[PaidV1]("fine.paid")
	undeclared = eventstore.TypeOf[Paid]("fine.paid") // would read every stored amount as 0
	declared   = eventstore.TypeOf[Paid]("fine.paid", eventstore.RenameField(1, "Amount", "Sum"))
)

// endregion

// Payment is one row of the view.
type Payment struct {
	Email string
	Cents int64
}

func (p PaidV1) payment() Payment { return Payment{p.Email, p.Amount} }
func (p Paid) payment() Payment   { return Payment{p.Email, p.Sum} }

// register wires one release of the application, and returns its repository. The state of a fine is the amount paid.
func register[E interface{ payment() Payment }](app *daybook.App, schema string, paid eventstore.EventType[E]) *aggregate.Repository[int64, E] {
	events := eventstore.NewCatalog(paid)
	app.Project(projection.View[string, Payment]{
		Name: "payments", Version: 1, Events: events, StoreSchema: schema, Schema: schema + "_views",
		Folds: []projection.Fold[string, Payment]{
			projection.Of(func(_ Payment, e E) Payment { return e.payment() }),
		},
	})
	return daybook.Aggregate(app, aggregate.Define("fine", func(cents int64, e E) int64 { return cents + e.payment().Cents }, events))
}
