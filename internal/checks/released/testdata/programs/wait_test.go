package programs

import (
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/saga"
)

type (
	Paid   struct{ Account string }
	Debt   struct{ Account string }
	Settle struct{}
)

func (Settle) Decide(Account) ([]Event, error) { return []Event{Settled{}}, nil }

var (
	paymentEvents = eventstore.NewCatalog(eventstore.TypeOf[Paid]("payment.paid"))
	paymentType   = aggregate.Define("payment", func(n int, _ Paid) int { return n + 1 }, paymentEvents)
	byAccount     = saga.KeyOf(func(e saga.Event[Paid]) string { return e.Payload.Account })
)

var dunning = saga.Define(saga.Process[Debt]{
	Name: "dunning", Version: 1, Events: eventstore.Join(accountEvents, paymentEvents),
	Start: saga.StartOn(func(e saga.Event[Overdrawn]) Debt { return Debt{e.Stream.ID} }),
	Steps: []saga.Step[Debt]{
		{
			Name: "payment", Do: saga.Wait[Debt](), Deadline: 48 * time.Hour, NothingToUndo: "only waits",
			Succeeded: []saga.Answer[Debt]{saga.OnKey(byAccount, func(d Debt, _ saga.Event[Paid]) Debt { return d })},
		},
		{Name: "settle", Do: saga.Send(func(d Debt) (string, Settle) { return d.Account, Settle{} }), Pivot: true},
	},
})

func TestEarlierPaymentSettlesNoDebt(t *testing.T) {
	t.Parallel()
	var accounts *Accounts
	var payments *aggregate.Repository[int, Paid]
	app := daybooktest.Start(t, daybook.Config{}, func(app *daybook.App) {
		accounts, payments = daybook.Aggregate(app, accountType), daybook.Aggregate(app, paymentType)
		daybook.Command(app, "account.settle", accounts, Settle.Decide)
		app.Sagas(dunning)
	})
	record(t, payments, "1", Paid{"giro7"})
	app.Settle(t)
	record(t, accounts, "giro7", Event(Overdrawn{}))
	app.Settle(t)
	if got := load(t, accounts, "giro7").Status; got != "overdrawn" {
		t.Fatalf("the account is %q before a new payment", got)
	}
	record(t, payments, "2", Paid{"giro7"})
	app.Settle(t)
	if got := load(t, accounts, "giro7").Status; got != "settled" {
		t.Errorf("the account stays %q after a new payment", got)
	}
}
