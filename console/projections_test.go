package console_test

import (
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/internal/projection/projector"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/window"
)

const parcelsPage = "projection?name=parcels"

func TestProjectionActionsWaitForAWorker(t *testing.T) {
	testscale.Long(t)
	d := newDepot(t)
	d.install(d.view(1))
	d.order("1", "2")
	d.await("projections", "no worker", "2 events")
	d.get(parcelsPage).want(200).offers("pause rebuild verify")
	visit(t, d.app, viewer).get(parcelsPage).want(200).offers("")
	for _, verb := range []string{"resume", "switch", "rollback", "cancel"} {
		d.get("projection-" + verb + "?name=parcels").want(409)
	}
	const waits = "No worker is running"
	d.act("projection-pause?name=parcels", "audit").want(200, "Version 1 paused", "ada pause v1 audit").offers("resume rebuild verify")
	d.act("projection-resume?name=parcels", "audited").want(200, waits).offers("pause rebuild verify")
	d.act("projection-rebuild?name=parcels", "doubts").want(200, waits, "Rebuild of version 1", "0%", "Start a process that runs version 1").lacks("has ended").offers("pause verify cancel")
	d.act("projection-cancel?name=parcels", "verify first").want(200, "Build cancelled").lacks("Rebuild of version", "has ended")
	d.act("projection-verify?name=parcels", "routine").want(200, waits, "Waiting for a worker").offers("pause rebuild")
	d.get("activity").want(200, "ada rebuild projection parcels doubts requested", "audited", "verify first", "routine")
}

func TestVerifyFindsADamagedRowAndRebuildCorrectsIt(t *testing.T) {
	testscale.Long(t)
	d := newDepot(t)
	d.install(d.view(1))()
	d.order("rubies"+awkwardKey, "2")
	d.until("SELECT count(*) = 2 FROM readmodels.parcels_v1")
	livetest.Exec(t, d.pool, "UPDATE readmodels.parcels_v1 SET value = 9 WHERE key <> '2'")
	d.act("projection-verify?name=parcels", "routine").want(200)
	d.await(parcelsPage, "1 difference in 2 rows").want(200, "rubies"+awkwardKey+" changed value").lacks("<i>")
	visit(t, d.app, viewer).get(parcelsPage).want(200, "1 difference").lacks("rubies")

	const rebuild = "projection-rebuild?name=parcels"
	stale := d.get(rebuild).form("second tab")
	d.act(rebuild, "damaged").want(200)
	d.await(parcelsPage, "The rebuild that ada requested", "Verify again")
	d.wantParcels(2)
	d.send(http.MethodPost, rebuild, stale).want(409, "state has changed")
	d.act("projection-verify?name=parcels", "confirm").want(200)
	d.await(parcelsPage, "no differences in 2 rows").lacks("Verify again")

	d.submit(rebuild, "only-stream", "parcel-unknown").want(409, `no stream "parcel-unknown"`)
	livetest.Exec(t, d.pool, "UPDATE readmodels.parcels_v1 SET value = 9 WHERE key = '2'")
	d.submit(rebuild, "only-stream", livetest.QueryValue[string](t, d.pool, "SELECT stream_id FROM daybook.streams WHERE stream_id LIKE '%-2'")).want(200)
	d.await(parcelsPage, "ada rebuild (stream) checked by phone done")
	d.wantParcels(2)
}

func TestAProjectionIsSwitchedAndRolledBack(t *testing.T) {
	testscale.Long(t)
	d := newDepot(t)
	d.install(d.view(1))()
	d.order("1")
	d.install(d.view(2))()
	d.act(d.await(parcelsPage, "Version 2 ready").linkTo("projection-switch"), "release").want(200, "Switch to parcels v2 requested")
	rollback := d.await(parcelsPage, "Readers use version 2").linkTo("projection-rollback")
	d.wantParcels(2)
	d.act(rollback, "wrong totals").want(200, "Roll back to parcels v1 requested")
	d.await(parcelsPage, "Readers use version 1", "ada rollback wrong totals")
	d.wantParcels(1)
	d.get(rollback).want(409)
}

func TestProgressBarIncludesEventsThatAreHeldInMemory(t *testing.T) {
	testscale.Long(t)
	d := newDepot(t)
	stop := d.install(d.view(1))()
	for n := range 40 {
		d.order(strconv.Itoa(n + 1))
	}
	d.until("SELECT count(*) = 40 FROM readmodels.parcels_v1")
	stop()

	gate := make(chan struct{})
	defer close(gate)
	view := projection.View[string, int]{Name: "parcels", Version: 2, CompatibleWith: 1, Events: parcelType.Catalog(),
		Folds: []projection.Fold[string, int]{projection.On(projection.ByStream, func(n int, e projection.Event[parcelOrdered]) int {
			if e.Stream.ID == "31" {
				<-gate
			}
			return n + 1
		})}}
	livetest.Check(t, projector.Install(t.Context(), d.pool, view))
	runner, err := projector.NewRunner(d.pool, livetest.Store(t, d.pool, pgstore.Config{}).Log(), projection.Config{BatchSize: 10, Timeout: time.Hour}, view)
	livetest.Check(t, err)
	livetest.Start(t, runner.Run)
	for _, page := range []string{"projections", parcelsPage} {
		if r := d.await(page, "75%"); !strings.Contains(r.body, `<progress max="100" value="75"`) {
			t.Errorf("the bar of %s is not at 75:\n%s", page, r.body)
		}
	}
}

func (d *depot) wantParcels(want int) {
	d.t.Helper()
	if got := livetest.QueryValue[int](d.t, d.pool, "SELECT sum(value)::int FROM readmodels.parcels"); got != want {
		d.t.Errorf("readers see a total of %d, want %d", got, want)
	}
}

func TestADeadWorkerOnAnIdleLogShowsNoLag(t *testing.T) {
	testscale.Long(t)
	d := newDepot(t)
	d.install(d.view(1))
	d.get("projections").want(200, "no worker –").lacks("none")
	d.get(parcelsPage).want(200, "Lag –", "no worker –").lacks("Lag none")
	livetest.Exec(t, d.pool, "UPDATE daybook.segments SET owner = 'ann', expires_at = now() + interval '1 hour'")
	d.get("projections").want(200, "running none")
	d.get(parcelsPage).want(200, "Lag none", "Blocked keys 1 ann none")
}

func TestPagesOfAWindowProjection(t *testing.T) {
	testscale.Long(t)
	d := newDepot(t)
	d.install(func(app *daybook.App) {
		app.Project(window.New(window.Config[int]{
			Name: "parcels", Version: 1, Events: parcelType.Catalog(), Windows: window.Sliding(time.Hour, time.Minute),
			Folds: []window.Fold[int]{window.On(
				func(e projection.Event[parcelOrdered]) (string, time.Time) { return e.Stream.ID, e.RecordedAt },
				func(n int, _ projection.Event[parcelOrdered]) (int, error) { return n + 1, nil })},
		}))
	})
	d.get("projections").want(200, "parcels window")
	d.get(parcelsPage).want(200, "Kind window", "Windows sliding 1h0m0s 1m0s", "Watermark none yet", "Late events 0")
	livetest.Exec(t, d.pool, `INSERT INTO parcels_v1._clock (state) VALUES ('{"watermark": 86400000000}')`)
	d.get(parcelsPage).want(200, "Watermark 1970-01-02 00:00:00 UTC")
	role := livetest.QueryValue[string](t, d.pool, "SELECT grantee::regrole::text FROM pg_namespace, aclexplode(nspacl) WHERE nspname = 'parcels_v1' AND grantee <> nspowner")
	livetest.Exec(t, d.pool, "REVOKE ALL ON SCHEMA parcels_v1 FROM "+role)
	d.get(parcelsPage).want(200, "Windows sliding", "cannot read").lacks("Late events 0").offers("pause rebuild")
}
