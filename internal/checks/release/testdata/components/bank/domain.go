package main

import (
	"sync/atomic"
	"time"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/saga"
)

type (
	event interface{ isEvent() }

	posted    struct{ Cents int64 }
	requested struct {
		From, To string
		Cents    int64
	}
	approved struct{}
)

func (posted) isEvent()    {}
func (requested) isEvent() {}
func (approved) isEvent()  {}

var events = eventstore.NewCatalog(
	eventstore.TypeOf[posted]("account.posted"),
	eventstore.TypeOf[requested]("transfer.requested"),
	eventstore.TypeOf[approved]("transfer.approved"),
)

// account is both the aggregate's state and the view's row.
type account struct {
	Balance  int64
	Count    uint64
	Postings []int64
}

func (a account) evolve(e event) account {
	if p, ok := e.(posted); ok {
		return account{a.Balance + p.Cents, a.Count + 1, append(a.Postings, p.Cents)}
	}
	return a
}

// replayed counts the events that aggregates have folded, which shows whether a snapshot was used.
var replayed atomic.Int64

var accountType = aggregate.Define("account", func(a account, e event) account {
	replayed.Add(1)
	return a.evolve(e)
}, events)

type post struct{ Cents int64 }

func (c post) decide(account) ([]event, error) { return []event{posted(c)}, nil }

var balances = projection.View[string, account]{
	Name: "balances", Version: 1, Events: events,
	Folds: []projection.Fold[string, account]{
		projection.On(projection.ByStream, func(a account, e projection.Event[posted]) account { return a.evolve(e.Payload) }),
	},
}

// transfer debits the sender, waits for approval and credits the recipient.
var transfer = saga.Define(saga.Process[requested]{
	Name: "transfer", Version: 1, Events: events,
	Start: saga.StartOn(func(e saga.Event[requested]) requested { return e.Payload }),
	Steps: []saga.Step[requested]{
		{
			Name: "debit",
			Send: saga.Send(func(r requested) (string, post) { return r.From, post{-r.Cents} }),
			Undo: saga.Send(func(r requested) (string, post) { return r.From, post{r.Cents} }),
			Succeeded: []saga.Answer[requested]{saga.OnKey(
				saga.KeyOf(func(e saga.Event[approved]) string { return e.Stream.ID }),
				func(r requested, _ saga.Event[approved]) requested { return r })},
			Deadline: 24 * time.Hour,
		},
		{Name: "credit", Send: saga.Send(func(r requested) (string, post) { return r.To, post{r.Cents} }), Pivot: true},
	},
})

// fee charges the sender an hour after the request.
var fee = saga.After("fee", time.Hour, events,
	saga.When(func(e saga.Event[requested]) (string, post) { return e.Payload.From, post{-1} }), saga.Unless())
