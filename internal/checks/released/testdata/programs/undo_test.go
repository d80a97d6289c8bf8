package programs

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/saga"
)

type (
	Fee     struct{ Account string }
	Collect struct{}
	Refund  struct{}
)

var openingFee = saga.Define(saga.Process[Fee]{
	Name: "fee", Version: 1, Events: accountEvents,
	Start: saga.StartOn(func(e saga.Event[Opened]) Fee { return Fee{e.Stream.ID} }),
	Steps: []saga.Step[Fee]{{
		Name:  "collect",
		Do:    saga.Send(func(f Fee) (string, Collect) { return f.Account, Collect{} }),
		Undo:  saga.Send(func(f Fee) (string, Refund) { return f.Account, Refund{} }),
		Retry: saga.Retry{Attempts: 1},
	}},
})

type feeHandler func(ctx context.Context, accounts *Accounts) error

// runFee runs one instance to its end, for the account "ada" with 100 cents.
func runFee(t *testing.T, collect, refund feeHandler, options ...bus.TypeOption) (accounts *Accounts) {
	app := daybooktest.Start(t, daybook.Config{}, func(app *daybook.App) {
		accounts = daybook.Aggregate(app, accountType)
		daybook.Handle(app, "fee.collect", func(ctx context.Context, _ string, _ Collect) (bus.Reply, error) {
			return bus.Reply{}, collect(ctx, accounts)
		}, options...)
		daybook.Handle(app, "fee.refund", func(ctx context.Context, _ string, _ Refund) (bus.Reply, error) {
			return bus.Reply{}, refund(ctx, accounts)
		}, bus.WithoutKey())
		app.Sagas(openingFee)
	})
	record(t, accounts, "ada", Event(Booked{100}))
	record(t, accounts, "ada", Event(Opened{}))
	app.Settle(t)
	return accounts
}

var keyModes = map[string][]bus.TypeOption{"with a key": nil, "without a key": {bus.WithoutKey()}}

func TestChargeBeforeADeclaredErrorIsUndone(t *testing.T) {
	for name, options := range keyModes {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var charged, refunded atomic.Bool
			runFee(t, func(context.Context, *Accounts) error {
				charged.Store(true)
				return fmt.Errorf("the rest of the fee: %w", ErrNoFunds)
			}, func(context.Context, *Accounts) error {
				refunded.Store(true)
				return nil
			}, options...)
			if !charged.Load() || !refunded.Load() {
				t.Errorf("charged: %t, refunded: %t; want both", charged.Load(), refunded.Load())
			}
		})
	}
}

func book(ctx context.Context, accounts *Accounts, id string, cents int) error {
	_, err := accounts.Handle(ctx, id, Book{cents}.Decide)
	return err
}

func TestDebitBeforeADeclaredErrorIsUndone(t *testing.T) {
	for name, options := range keyModes {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			wantDebitUndone(t, func(context.Context, *Accounts) error { return ErrNoFunds }, options...)
		})
	}
	t.Run("a second account refuses", func(t *testing.T) {
		t.Parallel()
		wantDebitUndone(t, func(ctx context.Context, accounts *Accounts) error { return book(ctx, accounts, "bob", -30) }, bus.WithoutKey())
	})
}

func wantDebitUndone(t *testing.T, afterDebit feeHandler, options ...bus.TypeOption) {
	accounts := runFee(t, func(ctx context.Context, accounts *Accounts) error {
		if err := book(ctx, accounts, "ada", -30); err != nil {
			return err
		}
		return afterDebit(ctx, accounts)
	}, func(ctx context.Context, accounts *Accounts) error {
		return book(ctx, accounts, "ada", 30)
	}, options...)
	ada, err := accounts.Load(t.Context(), "ada")
	check(t, err)
	if ada.State.Cents != 100 || ada.Version != 4 {
		t.Errorf("got %d cents after %d events, want 100 after the debit and its refund", ada.State.Cents, ada.Version)
	}
}
