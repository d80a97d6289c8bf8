package docs

import (
	"context"
	"maps"
	"sync"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga"
)

type (
	WalletEvent     any
	PayoutRequested struct{ Cents int64 }
	HoldPlaced      struct{ Hold string }
	HoldCaptured    struct{ Hold string }
	HoldReleased    struct{ Hold string }

	RequestPayout PayoutRequested
	PlaceHold     HoldPlaced
	CaptureHold   HoldCaptured
	ReleaseHold   HoldReleased
)

// Wallet has the state of each hold. Its decisions accept everything, so that a wrong command shows.
type Wallet struct{ Holds map[string]string }

func (w Wallet) Evolve(e WalletEvent) Wallet {
	if w.Holds == nil {
		w.Holds = map[string]string{}
	}
	switch e := e.(type) {
	case HoldPlaced:
		w.Holds[e.Hold] = "held"
	case HoldCaptured:
		w.Holds[e.Hold] = "captured"
	case HoldReleased:
		w.Holds[e.Hold] = "released"
	}
	return w
}

func (c RequestPayout) Decide(Wallet) ([]WalletEvent, error) {
	return []WalletEvent{PayoutRequested(c)}, nil
}
func (c PlaceHold) Decide(Wallet) ([]WalletEvent, error) { return []WalletEvent{HoldPlaced(c)}, nil }
func (c CaptureHold) Decide(Wallet) ([]WalletEvent, error) {
	return []WalletEvent{HoldCaptured(c)}, nil
}
func (c ReleaseHold) Decide(Wallet) ([]WalletEvent, error) {
	return []WalletEvent{HoldReleased(c)}, nil
}

var walletEvents = eventstore.NewCatalog(
	eventstore.TypeOf[PayoutRequested]("wallet.payout-requested"), eventstore.TypeOf[HoldPlaced]("wallet.hold-placed"),
	eventstore.TypeOf[HoldCaptured]("wallet.hold-captured"), eventstore.TypeOf[HoldReleased]("wallet.hold-released"))

// PayoutBank pays once per key. It answers only when open is closed.
type PayoutBank struct {
	open chan struct{}
	paid sync.Map // cents by key
}

func (b *PayoutBank) Pay(ctx context.Context, p Payout, call saga.Invocation) (struct{}, error) {
	select {
	case <-b.open:
		b.paid.Store(call.Key, p.Cents)
		return struct{}{}, nil
	case <-ctx.Done():
		return struct{}{}, ctx.Err()
	}
}

func (b *PayoutBank) Total() (total int64) {
	for _, cents := range b.paid.Range {
		total += cents.(int64)
	}
	return total
}

// region payouts

type Payout struct {
	Account string
	Cents   int64
}

func payouts(bank *PayoutBank) saga.Definition {
	return saga.Define(saga.Process[Payout]{
		Name: "payout", Version: 1, Events: walletEvents,
		Start: saga.StartOnEach(func(e saga.Event[PayoutRequested]) Payout {
			return Payout{e.Stream.ID, e.Payload.Cents}
		}),
		Steps: []saga.Step[Payout]{{Name: "pay", Do: saga.Call(bank.Pay, nil), Pivot: true}},
	})
}

// endregion

// region holds

var (
	placedHold   = saga.KeyOf(func(e saga.Event[HoldPlaced]) string { return e.Stream.ID + ":" + e.Payload.Hold })
	capturedHold = saga.KeyOf(func(e saga.Event[HoldCaptured]) string { return e.Stream.ID + ":" + e.Payload.Hold })

	ReleaseHolds = saga.After("release-hold", 15*time.Minute, walletEvents,
		saga.When(func(e saga.Event[HoldPlaced]) (string, ReleaseHold) {
			return e.Stream.ID, ReleaseHold{e.Payload.Hold}
		}),
		saga.Unless(capturedHold), saga.KeyedBy(placedHold))
)

// endregion

func TestOverlappingPayoutsAndHolds(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	bank := &PayoutBank{open: make(chan struct{})}
	var wallets *aggregate.Repository[Wallet, WalletEvent]
	register := func(app *daybook.App) {
		wallets = daybook.Aggregate(app, aggregate.Define("wallet", Wallet.Evolve, walletEvents))
		daybook.Command(app, "wallet.request-payout", wallets, RequestPayout.Decide)
		daybook.Command(app, "wallet.place-hold", wallets, PlaceHold.Decide)
		daybook.Command(app, "wallet.capture-hold", wallets, CaptureHold.Decide)
		daybook.Command(app, "wallet.release-hold", wallets, ReleaseHold.Decide)
		app.Sagas(payouts(bank), ReleaseHolds)
	}
	// region test
	app := daybooktest.StartAt(t, time.Now(), daybook.Config{}, register)
	app.FailOnDrops(t)
	for _, command := range []any{
		RequestPayout{100}, RequestPayout{100}, RequestPayout{250},
		PlaceHold{"a"}, PlaceHold{"b"}, PlaceHold{"c"}, CaptureHold{"b"},
	} {
		if _, err := app.Send(t.Context(), "42", command); err != nil {
			t.Fatal(err)
		}
	}
	close(bank.open) // the fake bank has not answered until now
	app.Advance(t, 15*time.Minute)

	wallet, err := wallets.Load(t.Context(), "42")
	want := map[string]string{"a": "released", "b": "captured", "c": "released"}
	if err != nil || !maps.Equal(wallet.State.Holds, want) || bank.Total() != 450 {
		t.Errorf("got the holds %v, %d cents paid and the error %v", wallet.State.Holds, bank.Total(), err)
	}
	// endregion
}
