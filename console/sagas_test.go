package console_test

import (
	"fmt"
	"net/http"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestAStuckSagaIsExplainedAndRetried(t *testing.T) {
	testscale.Long(t)
	d := newDepot(t)
	d.broken.Store(true)
	stop := d.install(d.delivery)()
	d.order(awkwardKey)
	address := d.await("sagas", "the <carrier> is closed").linkTo("saga?")
	stop()
	d.until("SELECT bool_and(expires_at < clock_timestamp()) FROM daybook.segments")

	stuck := d.get(address).want(200, "Stuck at step ship", "pack done", "customs skipped", "pay done", "ship stuck", parcelContent, "trace?id=").
		lacks("<carrier>", "<i>", `class="parallel"`).offers("pause retry answer")
	d.get(stuck.linkTo("stream?")).want(200, "parcel.ordered")
	vic := visit(t, d.app, viewer)
	vic.get(address).want(200, "Stuck at step ship").lacks(parcelContent).offers("")
	retry := stuck.linkTo("saga-retry")
	form := d.get(retry).want(200, "1 instance", "Step ship").form("second tab")
	vic.send(http.MethodPost, retry, form).want(403)

	d.act(retry, "carrier reopened").want(200, "Retry requested.", "No worker is running").offers("")
	d.get(address).want(200, "ada asked to retry ship", "No worker is running")
	d.send(http.MethodPost, retry, form).want(409)
	d.broken.Store(false)
	d.install(d.delivery)()
	d.await(address, "It ended").want(200, "Completed", "ship done", "text done", `class="parallel"`, "ada retry ship carrier reopened done").
		lacks("<strong>notify<").offers("")
	d.get("sagas").want(200, "No stuck instances")
	d.get("sagas?state=completed").want(200, awkwardKey)
	d.get(d.get("activity").want(200, "carrier reopened", "Applied to 1 of 1 instance").linkTo("saga?")).want(200, "Completed")
}

func TestASagaIsPausedResumedAndCancelled(t *testing.T) {
	testscale.Long(t)
	d := newDepot(t)
	d.install(d.delivery)()
	d.order("abroad")
	d.until("SELECT count(*) = 2 FROM daybook.saga_commands WHERE replied_at IS NOT NULL")
	const instance = "?saga=delivery&key=abroad"
	d.await("saga"+instance, "customs/deadline", "pay not started").offers("answer pause cancel")
	d.get("saga-resume" + instance).want(409)
	d.get("saga-pause" + instance + "&run=2").want(409)

	d.act("saga-pause"+instance, "fraud check").want(200, "Pause requested")
	d.await("saga"+instance, "Paused by an operator", "suspended", "fraud check done").offers("resume")
	d.get("sagas?state=paused").want(200, "delivery abroad")
	d.act("saga-resume"+instance, "no fraud").want(200)
	d.await("saga"+instance, "no fraud done").offers("answer pause cancel")

	d.act("saga-cancel"+instance, "customer called").want(200)
	d.await("saga"+instance, "its steps were undone").want(200, "undo customs undone", "pack nothing to undo", "ship not started", "ada cancel customer called").offers("")
}

func TestSagasAndDeadLettersArePagedByKey(t *testing.T) {
	testscale.Long(t)
	d := newDepot(t)
	d.broken.Store(true)
	start := d.install(func(app *daybook.App) { d.delivery(app); d.view(1)(app) })
	for n := range 51 {
		d.order(fmt.Sprintf("k.%02d%s", n, awkwardKey))
	}
	stop := start()
	d.until("SELECT (SELECT count(*) FROM daybook.sagas) = 51 AND (SELECT count(*) FROM daybook.letters) = 51")
	stop()
	d.get("sagas?state=all").want(200, "More of delivery")
	livetest.Exec(t, d.pool, "UPDATE daybook.sagas SET changed_at = now()") // the key decides the order
	sagas := d.get("sagas?saga=delivery").want(200, "k.50", "k.01").lacks("k.00")
	livetest.Exec(t, d.pool, "DELETE FROM daybook.sagas WHERE key LIKE 'k.50%'")
	d.get(sagas.linkTo("sagas?after=")).want(200, "k.00").lacks("k.01", "Next page")
	letters := d.get("deadletters").want(200, "k.00", "k.49").lacks("k.50")
	d.get(letters.linkTo("deadletters?after=")).want(200, "k.50").lacks("k.49", "Next page")
	d.get("sagas?saga=delivery&after=x").want(400)
}

func TestOperationsPagesWithoutDataOrWithBadParameters(t *testing.T) {
	d := newDepot(t)
	for address, text := range map[string]string{
		"sagas": "No saga instances", "projections": "No projections", "deadletters": "No dead letters",
		"deadletters?consumer=x&version=-1&state=closed": "No resolved", "activity": "None yet",
	} {
		d.get(address).want(200, text)
	}
	for status, addresses := range map[int][]string{
		400: {"sagas?state=x", "saga", "saga-retry", "saga?saga=a&key=b&run=99999999999", "deadletter?id=x", "deadletter-discard",
			"deadletters?after=x", "deadletters?state=x", "deadletters?version=x", "deadletters?until=x", "projection-pause?version=x"},
		404: {"saga?saga=a&key=b", "projection", "projection-rebuild?name=x", "deadletter?id=00000000-0000-0000-0000-000000000001"},
		409: {"deadletter-redrive?cause=x"},
	} {
		for _, address := range addresses {
			d.get(address).want(status)
		}
	}
}
