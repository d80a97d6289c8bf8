package docs

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/sagatest"
)

// region state

// The events of an order's stream.
type (
	OrderPlaced    struct{ Lines []Line }
	SellerAccepted struct{ Seller string }
)

type Line struct {
	Seller, SKU string
	Cents       int64
}

// Order is the state of the instance, and Part that of one child.
type Order struct {
	Parts   map[string]Part // by seller
	LeftOut []string
}

type Part struct {
	Order, Seller, Label string
	SKUs                 []string
	Cents                int64
}

func newOrder(e saga.Event[OrderPlaced]) Order {
	parts := map[string]Part{}
	for _, line := range e.Payload.Lines {
		p := parts[line.Seller]
		p.Order, p.Seller = e.Stream.ID, line.Seller
		p.SKUs = append(p.SKUs, line.SKU)
		p.Cents += line.Cents
		parts[line.Seller] = p
	}
	return Order{Parts: parts}
}

func partsOf(o *Order) *map[string]Part { return &o.Parts }
func (o Order) sellers() []string       { return slices.Sorted(maps.Keys(o.Parts)) }
func (p Part) skus() []string           { return p.SKUs }

func (p Part) accepted(saga.Event[SellerAccepted]) Part { return p }

func (p Part) labelled(label string) Part {
	p.Label = label
	return p
}

// endregion

// region process

func orderSaga(m *Market) saga.Definition {
	bySeller := saga.ItemKeyOf(func(e saga.Event[SellerAccepted]) (key, item string) {
		return e.Stream.ID, e.Payload.Seller
	})
	fulfil := []saga.Step[Part]{
		{Name: "reserve", Each: Part.skus, Do: saga.Call(m.Reserve, nil), Undo: saga.Call(m.Release, nil)},
		{
			Name: "accept", Do: saga.Wait[Part](), Succeeded: []saga.Answer[Part]{saga.OnKey(bySeller, Part.accepted)},
			Earlier: saga.IgnoreEarlier, Deadline: 48 * time.Hour, NothingToUndo: "only waits",
		},
		{Name: "label", Do: saga.Call(m.BuyLabel, Part.labelled), Undo: saga.Call(m.VoidLabel, nil)},
	}
	return saga.Define(saga.Process[Order]{
		Name: "order", Version: 1, Events: orderEvents, Start: saga.StartOn(newOrder),
		Steps: []saga.Step[Order]{
			{
				Name: "seller", Each: Order.sellers, Do: saga.Child(partsOf, fulfil),
				Optional: true, OnItemRefusal: Order.leaveOut,
			},
			{Name: "charge", Do: saga.Call(m.Charge, nil), Pivot: true},
		},
	})
}

// endregion

// region remaining

func (o Order) leaveOut(seller, code string) Order {
	o.LeftOut = append(o.LeftOut, seller)
	return o
}

// total is the amount that Market.Charge takes.
func (o Order) total() (cents int64) {
	for seller, part := range o.Parts {
		if !slices.Contains(o.LeftOut, seller) {
			cents += part.Cents
		}
	}
	return cents
}

// endregion

var orderEvents = eventstore.NewCatalog(eventstore.TypeOf[OrderPlaced]("order.placed"),
	eventstore.TypeOf[SellerAccepted]("order.seller-accepted"))

// Market has no cups. It notes the calls that have an effect.
type Market struct {
	mu      sync.Mutex
	effects []string
}

func (m *Market) record(effect ...any) (struct{}, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.effects = append(m.effects, strings.TrimSpace(fmt.Sprintln(effect...)))
	return struct{}{}, nil
}

func (m *Market) Reserve(_ context.Context, p Part, call saga.Invocation) (struct{}, error) {
	if call.Item == "cup" {
		return struct{}{}, bus.Refuse("sold_out", errors.New("it is sold out"))
	}
	return m.record("reserve", p.Seller, call.Item)
}

func (m *Market) Release(_ context.Context, p Part, call saga.Invocation) (struct{}, error) {
	return m.record("release", p.Seller, call.Item)
}

func (m *Market) BuyLabel(_ context.Context, p Part, _ saga.Invocation) (string, error) {
	_, err := m.record("label", p.Seller)
	return "L-" + p.Seller, err
}

func (m *Market) VoidLabel(_ context.Context, p Part, _ saga.Invocation) (struct{}, error) {
	return m.record("void", p.Label)
}

func (m *Market) Charge(_ context.Context, o Order, _ saga.Invocation) (struct{}, error) {
	return m.record("charge", o.total())
}

// region scenario

func TestOnlyOneSellerDelivers(t *testing.T) {
	t.Parallel()
	s := sagatest.For(t, orderSaga(&Market{})).
		Given(OrderPlaced{[]Line{{"acme", "tea", 400}, {"bolt", "cup", 900}, {"cole", "pot", 2500}}}).
		WhenCallReturns("reserve:acme:tea", nil, nil).
		WhenCallReturns("reserve:bolt:cup", nil, bus.Refuse("sold_out", errors.New("it is sold out"))).
		WhenCallReturns("reserve:cole:pot", nil, nil).
		WhenKeyed(SellerAccepted{"acme"}).ThenSends(sagatest.Call("label:acme")).
		WhenCallReturns("label:acme", "L-1", nil).
		WhenDeadline("accept:cole").ThenSends(sagatest.Call("reserve:cole:pot.undo"), sagatest.Call("charge")).
		WhenCallReturns("reserve:cole:pot", nil, nil). // the undo
		WhenCallReturns("charge", nil, nil).
		ThenLeftOut("seller:bolt", "seller:cole").ThenCompleted()
	if got := sagatest.StateOf[Order](s).total(); got != 400 {
		t.Errorf("the total is %d, want 400", got)
	}
}

// endregion

// region tree

func printOrder(ctx context.Context, w io.Writer, app *daybook.App, id string) error {
	order, err := daybook.ReadSaga[Order](ctx, app, "order", id)
	if err != nil {
		return err
	}
	printSteps(w, order.Steps, "")
	return nil
}

func printSteps(w io.Writer, steps []saga.StepProgress, indent string) {
	for _, step := range steps {
		fmt.Fprintf(w, "%s%s: %s %s\n", indent, step.Name, step.Status, step.Code)
		printSteps(w, step.Items, indent+"  ")
	}
}

// endregion

func TestChildrenGuide(t *testing.T) {
	t.Parallel()
	market := &Market{}
	var orders *aggregate.Repository[int, any]
	app := daybooktest.StartAt(t, time.Date(2027, 5, 1, 9, 0, 0, 0, time.UTC), daybook.Config{}, func(app *daybook.App) {
		orders = daybook.Aggregate(app, aggregate.Define("order", func(n int, _ any) int { return n + 1 }, orderEvents))
		app.Sagas(orderSaga(market))
	})
	happen := func(id string, event any) {
		_, err := orders.Handle(t.Context(), id, func(int) ([]any, error) { return []any{event}, nil })
		livetest.Check(t, err)
		app.Settle(t)
	}
	happen("812", OrderPlaced{[]Line{{"acme", "tea", 400}, {"bolt", "cup", 900}}})
	var tree strings.Builder
	livetest.Check(t, printOrder(t.Context(), &tree, app.App, "812"))
	if got := strings.ReplaceAll(tree.String(), " \n", "\n"); !strings.Contains(read(t, "docs/guides/branches.md"), "```text\n"+got+"```") {
		t.Errorf("the guide does not show this tree:\n%s", got)
	}
	happen("812", SellerAccepted{"acme"})
	happen("813", OrderPlaced{[]Line{{"cole", "pot", 2500}}})
	app.Advance(t, 48*time.Hour)

	market.mu.Lock()
	defer market.mu.Unlock()
	if want := []string{"reserve acme tea", "label acme", "charge 400", "reserve cole pot", "release cole pot"}; !slices.Equal(market.effects, want) {
		t.Errorf("got the effects %q, want %q", market.effects, want)
	}
}
