package console_test

import (
	"fmt"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestEventsAreFilteredAndPaged(t *testing.T) {
	testscale.Long(t)
	d := newDepot(t)
	d.get("events").want(200, "No events yet")
	for n := range 51 {
		d.order(fmt.Sprintf("k.%02d%s", n, awkwardKey))
	}
	first := d.await("events?type=parcel.ordered&category=parcel&since=1h", "k.50").want(200, "k.01", parcelContent).lacks("k.00", "<i>")
	d.get(first.linkTo("events?before=")).want(200, "k.00", `value="1h"`).lacks("k.01", "Next page")
	d.get(first.linkTo("stream?")).want(200, "k.50")
	d.get(first.linkTo("trace?")).want(200, "k.50")
	visit(t, d.app, viewer).get("events").want(200, "k.50").lacks(parcelContent)
	for _, filter := range []string{"type=parcel.cleared", "category=letter", "until=1h", "until=2020-01-31T15:04", "since=2999-01-01"} {
		d.get("events?"+filter).want(200, "No events match")
	}
	d.get("events?type=parcel.ordered&since=yesterday").want(400, `"yesterday" of since`, `value="yesterday"`, `value="parcel.ordered"`)
	d.get("events?before=x").want(400, `"before"`)
}

func TestEventTypesShowFieldsAndConsumers(t *testing.T) {
	testscale.Long(t)
	d := newDepot(t)
	d.get("event-types").want(200, "No event types")
	d.install(func(app *daybook.App) { d.delivery(app); d.view(1)(app) })
	types := d.get("event-types?type=ordered").want(200, "parcel.ordered", "v1 Content string", "saga delivery").lacks("parcel.cleared")
	d.get(types.linkTo("projection?")).want(200, "parcels")
	d.get(types.linkTo("events?")).want(200, `value="parcel.ordered"`)
	d.get("event-types?type=x").want(200, "No types match")
}
