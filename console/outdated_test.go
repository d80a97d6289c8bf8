package console_test

import (
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
)

func TestAnErasureDoesNotFailAFinishedVerification(t *testing.T) {
	testscale.Long(t)
	d := newDepot(t)
	stop := d.install(d.view(1))()
	d.act("projection-verify?name=parcels", "routine").want(200)
	d.await(parcelsPage, "no differences")
	stop()
	livetest.Exec(t, d.pool, `
		INSERT INTO daybook.subject_keys (subject, erasure) VALUES ('customer', 1);
		INSERT INTO daybook.erasures (subject, number, actor, reason, requested_at) VALUES ('customer', 1, '', '', now());
		SELECT daybook.erase_all_copies('{customer}')`)
	d.get(parcelsPage).want(200, "Verification of version 1 erased", "An erasure deleted the result").lacks("failed", "no differences", "<progress")
	d.get("activity").want(200, "routine erased").lacks("failed")
}

func TestDeploymentMarksResultsOutdated(t *testing.T) {
	testscale.Long(t)
	d := newDepot(t)
	deploy := func(version int) {
		d.install(func(app *daybook.App) {
			app.Project(projection.View[string, int]{Name: "parcels", Version: version, CompatibleWith: version - 1, Events: parcelType.Catalog(),
				Folds: []projection.Fold[string, int]{projection.On(projection.ByStream, func(int, projection.Event[parcelOrdered]) int { return version })}})
		})()
	}
	deploy(1)
	d.act("projection-verify?name=parcels", "routine").want(200)
	d.await(parcelsPage, "no differences").lacks("Verify again")

	deploy(2)
	rollback := d.await(parcelsPage, "projection-rollback").want(200, "Verify again").linkTo("projection-rollback")
	d.act(rollback, "wrong totals").want(200)
	d.await(parcelsPage, "has ended. Readers use version 1")

	deploy(3)
	d.await(parcelsPage, "projection-rollback").lacks("has ended")
}

func TestABlockedKeyIsNotReportedAsHealthy(t *testing.T) {
	testscale.Long(t)
	d := newDepot(t)
	d.broken.Store(true)
	stop := d.install(d.view(1))()
	d.order("1")
	d.until(parkedCountSQL, 1)
	d.act("projection-verify?name=parcels", "missing row").want(200)
	d.await(parcelsPage, "no differences").want(200, "Blocked and discarded events were left out")

	stop()
	d.get("projections").want(200, "1 parked")
	livetest.Exec(t, d.pool, "UPDATE daybook.parked SET state = 'retrying', due_at = now()")
	d.get("").want(200, "Dead letters 0 1 message being retried", "1 retrying")
	d.get("projections").want(200, "1 retrying").lacks("1 parked")
	d.get(parcelsPage).want(200, "Dead letters 1 retrying")
}
