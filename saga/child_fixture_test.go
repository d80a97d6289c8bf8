package saga_test

import (
	"context"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/sagatest"
)

// The market saga splits an order by seller.
type (
	marketPlaced struct {
		Lines  map[string][]string // the SKUs of each seller
		Expiry time.Time
	}
	marketAccepted  struct{ Seller string }
	marketDeclined  struct{ Seller string }
	marketWithdrawn struct{}

	marketReserve struct{ SKU string }
	marketRelease struct{ SKU string }
	marketDismiss struct{ Seller string }
	marketCharge  struct{ Sellers []string }

	marketOrder struct {
		Parts   map[string]marketPart
		Sellers []string // those that are not left out
		Codes   []string // of the others
		Expiry  time.Time
	}
	marketPart struct {
		Seller string
		SKUs   []string
		Label  string
	}

	marketProcess = saga.Process[marketOrder]
	marketSteps   = []saga.Step[marketOrder]
	partSteps     = []saga.Step[marketPart]
)

var (
	marketEvents = eventstore.NewCatalog(eventstore.TypeOf[marketPlaced]("market.placed"), eventstore.TypeOf[marketAccepted]("market.accepted"),
		eventstore.TypeOf[marketDeclined]("market.declined"), eventstore.TypeOf[marketWithdrawn]("market.withdrawn"))
	acceptedBy = saga.ItemKeyOf(func(e saga.Event[marketAccepted]) (string, string) { return e.Stream.ID, e.Payload.Seller })
	declinedBy = saga.ItemKeyOf(func(e saga.Event[marketDeclined]) (string, string) { return e.Stream.ID, e.Payload.Seller })
)

func newMarketOrder(e saga.Event[marketPlaced]) marketOrder {
	o := marketOrder{Parts: map[string]marketPart{}, Sellers: slices.Sorted(maps.Keys(e.Payload.Lines)), Expiry: e.Payload.Expiry}
	for seller, skus := range e.Payload.Lines {
		o.Parts[seller] = marketPart{Seller: seller, SKUs: skus}
	}
	return o
}

func marketParts(o *marketOrder) *map[string]marketPart { return &o.Parts }

func (o marketOrder) sellers() []string              { return o.Sellers }
func (o marketOrder) expiry() time.Time              { return o.Expiry }
func (o marketOrder) charge() (string, marketCharge) { return "card", marketCharge{o.Sellers} }

func (o marketOrder) leaveOut(seller, code string) marketOrder {
	o.Sellers = slices.DeleteFunc(slices.Clone(o.Sellers), func(s string) bool { return s == seller })
	o.Codes = append(o.Codes, seller+" "+code)
	return o
}

func (p marketPart) skus() []string                             { return p.SKUs }
func (p marketPart) reserve(sku string) (string, marketReserve) { return sku, marketReserve{sku} }
func (p marketPart) release(sku string) (string, marketRelease) { return sku, marketRelease{sku} }
func (p marketPart) dismiss() (string, marketDismiss)           { return p.Seller, marketDismiss{p.Seller} }

func (p marketPart) labelled(label string) marketPart {
	p.Label = label
	return p
}

func keepState[S, E any](s S, _ saga.Event[E]) S { return s }

// describeLabel returns what a call of a child gets.
func describeLabel(_ context.Context, p marketPart, in saga.Invocation) (string, error) {
	return p.Seller + " as " + in.Item, nil
}

func marketFulfilment() partSteps {
	return partSteps{
		{Name: "reserve", Each: marketPart.skus, Do: saga.SendEach(marketPart.reserve), Undo: saga.SendEach(marketPart.release)},
		{
			Name: "accept", Do: saga.Wait[marketPart](), Deadline: 48 * time.Hour, Earlier: saga.CountEarlier, Undo: saga.Send(marketPart.dismiss),
			Succeeded: []saga.Answer[marketPart]{saga.OnKey(acceptedBy, keepState[marketPart, marketAccepted])},
			Refused:   []saga.Answer[marketPart]{saga.OnKey(declinedBy, keepState[marketPart, marketDeclined])},
		},
		{Name: "label", Do: saga.Call(describeLabel, marketPart.labelled), Undo: saga.Call(describeLabel, nil)},
	}
}

// marketWith defines the market saga after change, which may be nil.
func marketWith(change func(*marketProcess)) saga.Definition {
	byStream := saga.KeyOf(func(e saga.Event[marketWithdrawn]) string { return e.Stream.ID })
	p := marketProcess{
		Name: "market", Version: 1, Events: marketEvents, Start: saga.StartOn(newMarketOrder),
		Steps: marketSteps{
			{Name: "seller", Each: marketOrder.sellers, Do: saga.Child(marketParts, marketFulfilment()), Optional: true, OnItemRefusal: marketOrder.leaveOut},
			{Name: "charge", Do: saga.Send(marketOrder.charge), Pivot: true},
		},
		CancelOn: []saga.Answer[marketOrder]{saga.OnKey(byStream, keepState[marketOrder, marketWithdrawn])},
	}
	if change != nil {
		change(&p)
	}
	return saga.Define(p)
}

// marketStep returns a step that sends a marketReserve with its name, and is undone by a marketRelease.
func marketStep(name string) saga.Step[marketOrder] {
	return saga.Step[marketOrder]{
		Name: name,
		Do:   saga.Send(func(marketOrder) (string, marketReserve) { return name, marketReserve{name} }),
		Undo: saga.Send(func(marketOrder) (string, marketRelease) { return name, marketRelease{name} }),
	}
}

// afterCheck puts the step "check" before the others.
func afterCheck(p *marketProcess) { p.Steps = slices.Insert(p.Steps, 0, marketStep("check")) }

// placeMarketOrder starts an order in which each seller has one SKU, which is named like it.
func placeMarketOrder(t *testing.T, def saga.Definition, sellers ...string) *sagatest.Scenario {
	t.Helper()
	lines := map[string][]string{}
	for _, seller := range sellers {
		lines[seller] = []string{seller}
	}
	return sagatest.For(t, def).When(marketPlaced{Lines: lines})
}

// reservedOrder is placeMarketOrder, up to where all sellers have to accept.
func reservedOrder(t *testing.T, def saga.Definition, sellers ...string) *sagatest.Scenario {
	t.Helper()
	var reservations []any
	for _, seller := range sellers {
		reservations = append(reservations, marketReserve{seller})
	}
	return placeMarketOrder(t, def, sellers...).ThenSends(reservations...).WhenReply("reserve", saga.ReplyDone).ThenNothing()
}
