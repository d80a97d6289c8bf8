package console_test

import (
	"testing"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestSearchFindsProjectionAndSagaNames(t *testing.T) {
	testscale.Long(t)
	d := newDepot(t)
	d.install(d.view(1))
	d.install(d.delivery)
	found := d.get("search?q=Parcel").want(200, "parcels projection").lacks("Nothing found", "delivery")
	d.get(found.linkTo("projection?")).want(200, "Version 1")
	found = d.get("search?q=delivery").want(200, "delivery saga").lacks("Nothing found", "parcels")
	d.get(found.linkTo("sagas?")).want(200, "delivery")
	d.get("search?q=%25").want(200, "Nothing found")
}

func TestSearchListsStreamsForAPartialKey(t *testing.T) {
	d := newDepot(t)
	d.order("3f2b8c1e-77", "other")
	found := d.get("search?q=3f2b8c1e").want(200, "start with this text").lacks("Nothing found", "parcel-other")
	d.get(found.linkTo("stream?")).want(200, "<h1>parcel-3f2b8c1e-77</h1>")
	d.get("search?q=2b8c1e").want(200, "Nothing found").lacks("start with this text")
}

func TestSearchFindsScheduleNames(t *testing.T) {
	d := newDepot(t)
	livetest.Exec(t, d.pool, `
		INSERT INTO daybook.schedules (job, tenant, expression, zone, missed, overlap, too_late, next_slot, seen_at)
		SELECT job, tenant, '@daily', 'UTC', 'once', 'forbid', interval '0', now(), now()
		  FROM (SELECT 'report', 'eu/' || n FROM generate_series(101, 220) n UNION ALL VALUES ('report-all', ''), ('sweep', '')) s(job, tenant)`)
	d.get(d.get("search?q=Swee").want(200, "sweep schedule").lacks("report").linkTo("schedule?")).want(200, "<h1>sweep</h1>")
	found := d.get("search?q=report").want(200, "Kind report schedule report-all schedule")
	d.get(found.linkTo("schedules?")).want(200, "eu/101")
}
