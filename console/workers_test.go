package console_test

import (
	"testing"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestWorkersShowLeasesAndLastError(t *testing.T) {
	testscale.Long(t)
	d := newDepot(t)
	d.get("workers").want(200, "No process has reported")
	stop := d.install(d.view(1))()
	d.await("workers?name=parcels", "holds the lease").want(200, "alive", "parcels consumer v1", "projections")
	d.get("workers?name=other").lacks("PID")

	livetest.Exec(t, d.pool, `CREATE FUNCTION deny() RETURNS trigger LANGUAGE plpgsql AS
		$$BEGIN RAISE disk_full USING MESSAGE = 'no <room> for ann@example'; END$$;
		CREATE TRIGGER deny BEFORE INSERT ON readmodels.parcels_v1 EXECUTE FUNCTION deny()`)
	d.order("1")
	d.await("workers", "failing", "disk full", "no <room> for ann@example", "free or add disk space").lacks("<room>")
	visit(t, d.app, viewer).get("workers").want(200, "disk full", "payload permission").lacks("ann@example")
	stop()
	d.await("workers", "stopped").lacks("failing", "holds the lease")
}
