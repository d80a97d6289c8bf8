package console_test

import (
	"net/http"
	"testing"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

const parkedCountSQL = "SELECT count(*) = $1 FROM daybook.letters WHERE state = 'parked'"

func TestRedriveDeadLetter(t *testing.T) {
	testscale.Long(t)
	d := newDepot(t)
	d.broken.Store(true)
	stop := d.install(d.view(1))()
	d.order(awkwardKey, awkwardKey)
	d.until(parkedCountSQL, 1)
	address := d.get("deadletters").want(200, "the <scale> is broken", awkwardKey).offers("redrive discard").linkTo("deadletter?")
	letter := d.await(address, "1 later message").want(200, parcelContent, "What to do").lacks("<scale>", "<i>").offers("redrive discard")
	d.get(letter.linkTo("stream?")).want(200, "parcel.ordered")
	visit(t, d.app, viewer).get(address).want(200).lacks(parcelContent).offers("")

	redrive := letter.linkTo("deadletter-redrive")
	d.act(redrive, "too early").want(200, "Redrive of 1 dead letter requested")
	d.await(address, "1 failed again", "deadletter-redrive")
	stop()
	d.until("SELECT bool_and(expires_at < clock_timestamp()) FROM daybook.segments")
	d.act(redrive, "scale repaired").want(200, "requested.", "No worker is running").lacks("What to do").offers("discard")
	d.get(redrive).want(409, "already being redriven")

	d.broken.Store(false)
	d.install(d.view(1))()
	d.await(address, "has processed this message", "ada redrive scale repaired done 1 of 1 succeeded").offers("")
	d.until("SELECT count(*) = 1 FROM readmodels.parcels_v1 WHERE value = 2")
	d.get("deadletters?state=closed").want(200, awkwardKey, "applied", "too early")
}

func TestGroupActionsAffectOnlyConfirmedDeadLetters(t *testing.T) {
	testscale.Long(t)
	d := newDepot(t)
	d.broken.Store(true)
	d.install(d.view(1))()
	d.order("1", "2", "3")
	d.until(parkedCountSQL, 3)
	list := d.get("deadletters")
	discard := list.linkTo("deadletter-discard")
	form := d.get(discard).want(200, "Discard 3 dead letters?", "parcel-1, parcel-2, parcel-3").form("test orders")

	d.act(d.get(list.linkTo("deadletter?")).linkTo("deadletter-discard"), "duplicate").want(200, "Discarded by ada", "duplicate").offers("")
	form = d.send(http.MethodPost, discard, form).want(409, "Discard 2 dead letters?").form("test orders")
	d.order("4", "5")
	d.until(parkedCountSQL, 4)
	list = d.send(http.MethodPost, discard, form).want(200, "Discarded 2 dead letters", "parcel-4", "parcel-5").lacks("parcel-3")

	d.broken.Store(false)
	d.act(list.linkTo("deadletter-redrive"), "scale repaired").want(200, "Redrive of 2 dead letters requested")
	d.await("deadletters", "2 of 2 succeeded", "No dead letters")
	d.until("SELECT string_agg(key, ' ' ORDER BY key) = '4 5' FROM readmodels.parcels_v1")
	d.get("activity").want(200, "ada discard 1 dead letter of parcels test orders", "ada redrive 2 dead letters of parcels scale repaired")
}

func TestGroupCountsParkedAndRetryingSeparately(t *testing.T) {
	testscale.Long(t)
	d := newDepot(t)
	d.broken.Store(true)
	stop := d.install(d.view(1))()
	d.order("1", "2", "3")
	d.until(parkedCountSQL, 3)
	stop()
	d.get("deadletters").want(200, "3 parked Redrive").lacks("retrying")
	livetest.Exec(t, d.pool, "UPDATE daybook.letters SET state = 'retrying' WHERE sequence = 'parcel-3'")
	list := d.get("deadletters").want(200, "2 parked 1 retrying Redrive")
	d.get(list.linkTo("deadletter-redrive")).want(200, "Redrive 2 dead letters?")
	livetest.Exec(t, d.pool, "UPDATE daybook.letters SET state = 'retrying'")
	d.get("deadletters").want(200, "3 retrying").lacks("parked").offers("")
}
