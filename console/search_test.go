package console_test

import "testing"

func TestSearchFindsProjectionAndSagaNames(t *testing.T) {
	d := newDepot(t)
	d.install(d.view(1))
	d.install(d.delivery)
	found := d.get("search?q=Parcel").want(200, "parcels projection").lacks("Nothing found", "delivery")
	d.get(found.linkTo("projection?")).want(200, "Version 1")
	found = d.get("search?q=delivery").want(200, "delivery saga").lacks("Nothing found", "parcels")
	d.get(found.linkTo("sagas?")).want(200, "delivery")
	d.get("search?q=%25").want(200, "Nothing found")
}
