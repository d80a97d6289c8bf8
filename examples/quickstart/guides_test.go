package main

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/projection"
)

func registerSecondVersion(app *daybook.App) {
	// region version
	type Balance struct {
		Cents    int64
		Deposits int // new
	}
	app.Project(projection.View[string, Balance]{
		Name: "balance", Version: 2, Events: Events, // the version was 1
		CompatibleWith: 1, // Cents means the same in both
		Folds: []projection.Fold[string, Balance]{
			projection.Of(func(b Balance, e Deposited) Balance { return Balance{b.Cents + e.Cents, b.Deposits + 1} }),
			projection.Of(func(b Balance, e Withdrawn) Balance { return Balance{b.Cents - e.Cents, b.Deposits} }),
		},
	})
	// endregion
}

type Transfer struct {
	From, To   string
	Cents, Fee int64
}

func registerTransfer(app *daybook.App, accounts *aggregate.Repository[Account, Event]) {
	// region transfer
	daybook.Transaction(app, "account.transfer", func(_ context.Context, w *aggregate.Work, c Transfer) (struct{}, error) {
		err := accounts.In(w, c.From).Decide(Withdraw{c.Cents + c.Fee}.Decide)
		accounts.In(w, c.To).Append(Deposited{c.Cents})
		accounts.In(w, "fees").Append(Deposited{c.Fee}) // the hot account
		return struct{}{}, err                          // after an error, nothing is stored
	})
	// endregion
}

type SendReceipt struct{ Order string }

// flakyMailer fails its first call.
type flakyMailer struct{ calls atomic.Int32 }

func (m *flakyMailer) Send(context.Context, string) error {
	if m.calls.Add(1) == 1 {
		return errors.New("the mail server is down")
	}
	return nil
}

func registerReceipts(app *daybook.App, mailer *flakyMailer) {
	// region provider
	daybook.Handle(app, "receipt.send", func(ctx context.Context, _ string, c SendReceipt) (bus.Reply, error) {
		return bus.Reply{}, mailer.Send(ctx, c.Order) // an error is retried
	}, bus.WithoutKey())
	// endregion
}

func enqueueReceipt(ctx context.Context, app *daybook.App, order string) error {
	// region provider
	_, err := app.Enqueue(ctx, "receipt/"+order, SendReceipt{order}) // each receipt has its own target
	// endregion
	return err
}

func TestOpeningExamplesOfTheGuides(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	var mailer flakyMailer
	app := daybooktest.Start(t, daybook.Config{}, func(app *daybook.App) {
		accounts := daybook.Aggregate(app, AccountType)
		daybook.Command(app, "account.deposit", accounts, Deposit.Decide)
		registerSecondVersion(app)
		registerTransfer(app, accounts)
		registerReceipts(app, &mailer)
	})
	for _, command := range []any{Deposit{100}, Transfer{"ada", "bob", 40, 1}, Transfer{"ada", "bob", 20, 2}} {
		_, err := app.Send(ctx, "ada", command)
		check(t, err)
	}
	check(t, enqueueReceipt(ctx, app.App, "7"))
	app.Settle(t)
	if got := queryInt(t, app.Pool, "SELECT cents FROM readmodels.balance WHERE key = 'fees' AND deposits = 2"); got != 3 {
		t.Errorf("fees of %d cents, want 3", got)
	}
	if got := mailer.calls.Load(); got != 2 {
		t.Errorf("%d calls of the mailer, want a failure and a retry", got)
	}
}

// The remaining snippet is compiled, but not run.

func _() *eventstore.Catalog {
	type Issued struct{ Number string }
	// region tag
	number := eventstore.UniqueKey{Name: "number"}
	events := eventstore.NewCatalog(eventstore.TypeOf[Issued]("invoice.issued",
		eventstore.Claims(number, func(e Issued) string { return e.Number }))) // new
	// endregion
	return events
}
