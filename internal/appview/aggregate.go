package appview

import "github.com/daybook-go/daybook/eventstore"

// Aggregate is an aggregate type without its type parameters.
type Aggregate struct {
	Events *eventstore.Catalog
	// NewState returns a pointer to a zero state, and a function that folds a decoded event into it.
	NewState func() (state any, apply func(event any))
}
