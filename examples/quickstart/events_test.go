package main

import (
	"testing"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/memory"
)

func TestRenamedEventReadsOldData(t *testing.T) {
	t.Parallel()
	// region rename
	// Was: type Deposited struct{ Cents int64 }
	type MoneyReceived struct {
		Amount    int64  `msgpack:"Cents" json:"Cents"` // renamed in Go only
		Reference string // new; empty in old events
	}
	catalog := eventstore.NewCatalog(eventstore.TypeOf[MoneyReceived]("account.deposited"))
	// endregion
	old, err := Events.Encode(Deposited{Cents: 100})
	check(t, err)
	store := memory.New(memory.Config{})
	_, err = store.Append(t.Context(), eventstore.To(eventstore.NewStreamID("account", "ada"), eventstore.NoStream, old))
	check(t, err)
	last := aggregate.Define("account", func(_, e MoneyReceived) MoneyReceived { return e }, catalog)
	got, err := aggregate.NewRepository(store, last).Load(t.Context(), "ada")
	if err != nil || got.State != (MoneyReceived{Amount: 100}) {
		t.Errorf("got %+v, %v; want amount 100", got.State, err)
	}
}

// region versions

// DepositedV2 replaces Deposited, which assumed euros.
type DepositedV2 struct{ Amounts map[string]int64 }

func (DepositedV2) accountEvent() {}

func (e Deposited) v2() DepositedV2 { return DepositedV2{map[string]int64{"EUR": e.Cents}} }

var EventsV2 = eventstore.Join(Events, eventstore.NewCatalog(eventstore.TypeOf[DepositedV2]("account.deposited.v2")))

func evolve(a Account, e Event) Account {
	switch e := e.(type) {
	case Deposited:
		return evolve(a, e.v2())
	case DepositedV2:
		a.Balance += e.Amounts["EUR"]
	case Withdrawn:
		a.Balance -= e.Cents
	}
	return a
}

// endregion

func TestTwoVersionsOfAnEvent(t *testing.T) {
	t.Parallel()
	store := memory.New(memory.Config{})
	_, err := aggregate.NewRepository(store, AccountType).Handle(t.Context(), "ada", Deposit{Cents: 100}.Decide)
	check(t, err)
	accounts := aggregate.NewRepository(store, aggregate.Define("account", evolve, EventsV2))
	result, err := accounts.Handle(t.Context(), "ada", func(Account) ([]Event, error) {
		return []Event{DepositedV2{map[string]int64{"EUR": 5}}}, nil
	})
	if err != nil || result.State.Balance != 105 {
		t.Errorf("got %+v, %v; want 105", result.State, err)
	}
}
