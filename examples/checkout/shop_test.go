package main_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/examples/checkout/order"
	"github.com/daybook-go/daybook/examples/checkout/payment"
	"github.com/daybook-go/daybook/examples/checkout/provider"
	"github.com/daybook-go/daybook/examples/checkout/shipping"
	"github.com/daybook-go/daybook/examples/checkout/shop"
	"github.com/daybook-go/daybook/examples/checkout/stock"
	"github.com/daybook-go/daybook/examples/shared/exampletest"
)

const secret = "s3cret"

// fixture is a shop on a database of its own.
type fixture struct {
	*shop.Shop
	bus   *bus.Bus
	store daybook.Store
}

func newFixture(t *testing.T) *fixture {
	t.Helper()
	app := daybook.New(exampletest.Database(t), daybook.Config{Roles: []daybook.Role{daybook.API}})
	t.Cleanup(app.Close)
	w := &fixture{Shop: shop.Register(app), bus: app.Bus(), store: app.Store()}
	exampletest.Check(t, app.Migrate(t.Context()))
	return w
}

// events returns the event types of a stream, and its last event.
func (w *fixture) events(t *testing.T, stream eventstore.StreamID) (types []string, last eventstore.RecordedEvent) {
	t.Helper()
	for e, err := range w.store.ReadStream(t.Context(), stream, eventstore.Range{}) {
		if err != nil {
			t.Fatal(err)
		}
		types, last = append(types, e.Type), e
	}
	return types, last
}

func (w *fixture) paymentEvents(t *testing.T) []string {
	t.Helper()
	types, _ := w.events(t, payment.Type.Stream("7"))
	return types
}

func (w *fixture) postWebhook(hook provider.Webhook, signingSecret string) int {
	body, err := json.Marshal(hook)
	if err != nil {
		panic(err)
	}
	r := httptest.NewRequest(http.MethodPost, shop.WebhookPath, bytes.NewReader(body))
	r.Header.Set(provider.SignatureHeader, provider.Sign(signingSecret, body))
	rw := httptest.NewRecorder()
	w.Webhooks(secret).ServeHTTP(rw, r)
	return rw.Code
}

// A repeated webhook stores one event, whose causation ID is the charge's key.
func TestWebhook(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	hook := provider.Webhook{ID: 1, Charge: uuid.NewString(), Order: "7", Receipt: "r1", Cents: 500}
	if code := w.postWebhook(hook, "another secret"); code != http.StatusUnauthorized || len(w.paymentEvents(t)) != 0 {
		t.Errorf("wrong signature: got status %d, want 401 and no event", code)
	}
	for range 2 {
		if code := w.postWebhook(hook, secret); code != http.StatusNoContent {
			t.Errorf("got status %d, want 204", code)
		}
	}
	types, last := w.events(t, payment.Type.Stream("7"))
	if !slices.Equal(types, []string{"payment.taken"}) || last.Metadata.CausationID != hook.Charge {
		t.Errorf("got events %q caused by %q, want one payment.taken caused by the charge", types, last.Metadata.CausationID)
	}
	hook.Cents++
	if code := w.postWebhook(hook, secret); code != http.StatusUnprocessableEntity {
		t.Errorf("different amount: got status %d, want 422", code)
	}
}

// The parcel and the order change together, or not at all.
func TestShopHandOver(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	for _, id := range []string{"7", "8", "9"} {
		if _, err := w.Orders.Handle(t.Context(), id, order.Submit{Basket: basketOf(cups)}.Decide); err != nil {
			t.Fatal(err)
		}
	}
	send := func(id, country string) error {
		_, err := w.bus.Send(t.Context(), shipping.Dispatch{Order: id, Items: map[string]int64{"cup": 2}, Country: country})
		return err
	}
	if err := send("7", "DE"); err != nil {
		t.Fatal(err)
	}
	if err := send("8", shipping.NoCarrier); err != nil {
		t.Fatal(err)
	}
	if _, err := w.bus.Send(t.Context(), order.Cancel{Order: "9", Reason: "not paid"}); err != nil {
		t.Fatal(err)
	}
	if err := send("9", "DE"); !errors.Is(err, order.ErrCancelled) {
		t.Errorf("cancelled order: got %v, want ErrCancelled", err)
	}
	for id, want := range map[string][]string{"7": {"order.submitted", "order.sent"}, "8": {"order.submitted"}, "9": {"order.submitted", "order.cancelled"}} {
		if got, _ := w.events(t, order.Type.Stream(id)); !slices.Equal(got, want) {
			t.Errorf("order %s: %q, want %q", id, got, want)
		}
	}
	for id, want := range map[string][]string{"7": {"shipping.dispatched"}, "8": {"shipping.refused"}, "9": nil} {
		if got, _ := w.events(t, shipping.Type.Stream(id)); !slices.Equal(got, want) {
			t.Errorf("parcel %s: %q, want %q", id, got, want)
		}
	}
}

// Every command that the sagas send has a handler.
func TestBusKnowsAllCommands(t *testing.T) {
	t.Parallel()
	want := []string{
		"order.cancel", "order.confirm", "order.invoice", "order.refuse-cancellation", "order.submit", "order.tell-customer",
		"seller.buy-label", "seller.offer", "seller.void-label", "seller.withdraw",
		"shipping.dispatch", "stock.release", "stock.reserve", "stock.take-out",
	}
	if got := newFixture(t).bus.Types(); !slices.Equal(got, want) {
		t.Errorf("got commands %q, want %q", got, want)
	}
}

func TestStockCommands(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	if _, err := w.Items.Handle(t.Context(), "cup", stock.Receive{Quantity: 3}.Decide); err != nil {
		t.Fatal(err)
	}
	for _, c := range []any{
		stock.Reserve{SKU: "cup", Order: "7", Quantity: 2}, stock.Reserve{SKU: "cup", Order: "8", Quantity: 2},
		stock.Reserve{SKU: "cup", Order: "9", Quantity: 1}, stock.Release{SKU: "cup", Order: "9"}, stock.TakeOut{SKU: "cup", Order: "7"},
	} {
		if _, err := w.bus.Send(t.Context(), c); err != nil {
			t.Errorf("%+v: %v", c, err)
		}
	}
	want := []string{"stock.received", "stock.reserved", "stock.rejected", "stock.reserved", "stock.released", "stock.shipped"}
	if got, _ := w.events(t, stock.Type.Stream("cup")); !slices.Equal(got, want) {
		t.Errorf("got events %q, want %q", got, want)
	}
}
