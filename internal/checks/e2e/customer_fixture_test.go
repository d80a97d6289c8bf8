package e2e_test

import (
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
)

// Registered is an event with a personal field.
type Registered struct {
	Customer string `privacy:"subject"`
	Email    string `privacy:"personal"`
	Plan     string
}

type Customer struct{ Email, Plan string }

func (Customer) Evolve(e Registered) Customer { return Customer{Email: e.Email, Plan: e.Plan} }

var CustomerType = aggregate.Define("customer", Customer.Evolve,
	eventstore.NewCatalog(eventstore.TypeOf[Registered]("customer.registered")))
