package main

import (
	"errors"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/projection"
)

// region opened

// Opened starts the stream of a customer who was a row, with the state of that row.
type Opened struct {
	Customer string `privacy:"subject"`
	Email    string `privacy:"personal"`
	Name     string `privacy:"personal"`
	Credit   int64
}

// endregion

// Each of the shop's writes is a command, which has the fields of its event.
type (
	SignUp struct {
		Customer string `privacy:"subject"`
		Email    string `privacy:"personal"`
		Name     string `privacy:"personal"`
	}
	ChangeEmail struct {
		Customer string `privacy:"subject"`
		Email    string `privacy:"personal"`
	}
	AddCredit struct{ Cents int64 } // a purchase adds a negative amount

	SignedUp     SignUp
	EmailChanged ChangeEmail
	CreditAdded  AddCredit
)

var Email = eventstore.UniqueKey{Name: "email"}

var Events = eventstore.NewCatalog(
	eventstore.TypeOf[Opened]("customer.opened", eventstore.Claims(Email, func(e Opened) string { return e.Email })),
	eventstore.TypeOf[SignedUp]("customer.signed-up", eventstore.Claims(Email, func(e SignedUp) string { return e.Email })),
	eventstore.TypeOf[EmailChanged]("customer.email-changed", eventstore.ReleasesAll[EmailChanged](Email),
		eventstore.Claims(Email, func(e EmailChanged) string { return e.Email })),
	eventstore.TypeOf[CreditAdded]("customer.credit-added"),
)

// Customer is the state of a stream, and has the columns of the old table.
type Customer struct {
	Email, Name string
	Credit      int64
}

func (c Customer) Evolve(event any) Customer {
	switch e := event.(type) {
	case Opened:
		c = Customer{e.Email, e.Name, e.Credit}
	case SignedUp:
		c = Customer{Email: e.Email, Name: e.Name}
	case EmailChanged:
		c.Email = e.Email
	case CreditAdded:
		c.Credit += e.Cents
	}
	return c
}

func (c Customer) exists() bool { return c.Email != "" && !privacy.IsErased(c.Email) }

var (
	ErrUnknown = errors.New("the customer is unknown")
	ErrExists  = errors.New("the customer has signed up already")
	ErrCredit  = errors.New("the credit is too low")
)

func (s SignUp) Decide(c Customer) ([]any, error) {
	if c.exists() {
		return nil, ErrExists
	}
	return []any{SignedUp(s)}, nil
}

func (e ChangeEmail) Decide(c Customer) ([]any, error) {
	if !c.exists() {
		return nil, ErrUnknown
	}
	return []any{EmailChanged(e)}, nil
}

func (a AddCredit) Decide(c Customer) ([]any, error) {
	switch {
	case !c.exists():
		return nil, ErrUnknown
	case c.Credit+a.Cents < 0:
		return nil, ErrCredit
	}
	return []any{CreditAdded(a)}, nil
}

var CustomerType = aggregate.Define("customer", Customer.Evolve, Events, aggregate.Refuses("credit_too_low", ErrCredit))

// region view

// Customers is inline, so it commits with the old table, and one statement can compare the two.
var Customers = projection.View[string, Customer]{
	Name: "customer", Version: 1, Folds: projection.StateOf(CustomerType), Inline: true,
}

// endregion
