package console_test

import (
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/saga"
)

func TestDiscardAboveLimitRefersToCLI(t *testing.T) {
	testscale.Long(t)
	d := newDepot(t)
	d.broken.Store(true)
	start := d.install(d.view(1))
	for n := range 501 {
		d.order(fmt.Sprint(n))
	}
	stop := start()
	d.until(parkedCountSQL, 501)
	stop()
	list := d.get("deadletters").want(200, "500+ parked").lacks("retrying")
	all, one := list.linkTo("deadletter-discard"), d.get(list.linkTo("deadletter?")).linkTo("deadletter-discard")
	d.get(all).want(409, "at most 500", "has 501", "daybook deadletter discard --group")
	d.send(http.MethodPost, all, d.get(one).form("all of them")).want(409, "at most 500")
	d.act(one, "duplicate").want(200)
	d.get(all).want(200, "Discard 500 dead letters?")
}

// The worker is simulated by its rows, so that the rebuild stays at one position.
func TestARebuildShowsItsProgressAndETA(t *testing.T) {
	testscale.Long(t)
	d := newDepot(t)
	d.install(d.view(1))
	d.order("1", "2", "3", "4")
	d.act("projection-rebuild?name=parcels", "doubts").want(200)
	livetest.Exec(t, d.pool, "UPDATE daybook.segments SET owner = 'worker', expires_at = now() + interval '1 hour', floor = 1")
	d.get(parcelsPage).want(200, "Rebuild of version 1 rebuilding", "25%, ETA not yet known")
	livetest.Exec(t, d.pool, "UPDATE daybook.projection_versions SET rate = 1 WHERE version = -1")
	for _, address := range []string{parcelsPage, "projections"} {
		d.get(address).want(200, `value="25"`, "25%, 1 positions/s, ETA 3")
	}
	livetest.Exec(t, d.pool, `UPDATE daybook.projection_versions SET throttle = 2;
		INSERT INTO daybook.segments (consumer, version, segment, first_partition, last_partition, owner, expires_at, floor)
		SELECT consumer, version, 1, 0, 0, owner, expires_at, floor FROM daybook.segments`)
	d.get(parcelsPage).want(200, "1 positions/s in the slowest segment", "(limited to 2 events/s, shared by 2 segments)")
}

func TestPagesOfAnInlineProjection(t *testing.T) {
	testscale.Long(t)
	d := newDepot(t)
	d.order("1", "2")
	d.install(func(app *daybook.App) {
		app.Project(projection.View[string, int]{Name: "parcels", Version: 1, Inline: true, Events: parcelType.Catalog(),
			Folds: []projection.Fold[string, int]{projection.On(projection.ByStream, func(n int, _ projection.Event[parcelOrdered]) int { return n + 1 })}})
	})
	livetest.Exec(t, d.pool, "UPDATE daybook.projection_versions SET seen_until = '-infinity'") // the heartbeat of the installation
	d.get("projections").want(200, "parcels", "running").lacks("no worker")
	d.get(parcelsPage).want(200, "Version 1 running", "inline view", "Lag none").lacks("Segment", "No worker").offers("rebuild verify")
	d.get("projection-pause?name=parcels").want(409)
	d.act("projection-rebuild?name=parcels", "doubts").want(200, "Rebuild of version 1", "No worker is running")
	d.act("projection-cancel?name=parcels", "no doubts").want(200).offers("rebuild verify")
	d.wantParcels(2)
}

func TestPagesOfAFlow(t *testing.T) {
	testscale.Long(t)
	d := newDepot(t)
	d.broken.Store(true)
	d.install(func(app *daybook.App) {
		d.delivery(app)
		app.Sagas(saga.Define(saga.Flow[parcelState]{
			Name: "courier", Version: 1, Events: parcelType.Catalog(),
			Start: saga.StartOn(func(e saga.Event[parcelOrdered]) parcelState { return parcelState{ID: e.Stream.ID} }),
			Reactions: []saga.Reaction[parcelState]{
				saga.React(func(p parcelState, _ saga.Event[parcelOrdered], fx *saga.Effects) parcelState {
					fx.Send("ship", p.ID, parcelStep{"ship"})
					fx.After("give-up", time.Hour)
					return p
				}),
				saga.ReactTimer("give-up", func(p parcelState, fx *saga.Effects) parcelState { fx.Compensated(); return p }),
				saga.ReactReply(func(p parcelState, r saga.Reply, fx *saga.Effects) parcelState {
					if r.State == saga.ReplyDone {
						fx.Complete()
					} else {
						fx.Stuck("ship", "no <courier> came")
					}
					return p
				}),
			},
		}))
	})()
	d.order("812")
	address := d.await("sagas?saga=courier&state=stuck", "no <courier> came").linkTo("saga?")
	d.get(address).want(200, "Stuck at step ship", "ship stuck", "give-up due", "daybook saga answer courier 812").
		lacks("<courier>", "order of the definition").offers("pause answer")
	d.broken.Store(false)
	d.order("813")
	d.await("saga?saga=courier&key=813", "It ended").want(200, "Completed", "No timer is set").offers("")
}
