// Package programs holds programs as a user of release b93cd91c wrote them. Do not adapt them to a later library.
package programs

import (
	"errors"
	"testing"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
)

type (
	Event     any
	Opened    struct{}
	Booked    struct{ Cents int }
	Overdrawn struct{}
	Settled   struct{}
)

type Account struct {
	Cents  int
	Status string
}

func (a Account) Evolve(e Event) Account {
	switch e := e.(type) {
	case Booked:
		a.Cents += e.Cents
	case Overdrawn:
		a.Status = "overdrawn"
	case Settled:
		a.Status = "settled"
	}
	return a
}

type Book struct{ Cents int }

func (c Book) Decide(a Account) ([]Event, error) {
	if a.Cents+c.Cents < 0 {
		return nil, ErrNoFunds
	}
	return []Event{Booked(c)}, nil
}

var (
	ErrNoFunds = errors.New("no funds")

	accountEvents = eventstore.NewCatalog(
		eventstore.TypeOf[Opened]("account.opened"), eventstore.TypeOf[Booked]("account.booked"),
		eventstore.TypeOf[Overdrawn]("account.overdrawn"), eventstore.TypeOf[Settled]("account.settled"))
	accountType = aggregate.Define("account", Account.Evolve, accountEvents, aggregate.Refuses("no-funds", ErrNoFunds))
)

type Accounts = aggregate.Repository[Account, Event]

func record[S, E any](t *testing.T, repository *aggregate.Repository[S, E], id string, event E) {
	t.Helper()
	_, err := repository.Handle(t.Context(), id, func(S) ([]E, error) { return []E{event}, nil })
	check(t, err)
}

func load(t *testing.T, accounts *Accounts, id string) Account {
	t.Helper()
	loaded, err := accounts.Load(t.Context(), id)
	check(t, err)
	return loaded.State
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
