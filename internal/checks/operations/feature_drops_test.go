package operations

import (
	"slices"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/saga"
	sagaadmin "github.com/daybook-go/daybook/saga/admin"
)

type (
	ParcelEvent any
	Announced   struct {
		Person string `privacy:"subject"`
		Email  string `privacy:"personal"`
	}
	Collected struct {
		Parcel string
		Person string `privacy:"subject"`
		Email  string `privacy:"personal"`
	}
	Announce Announced
	Collect  Collected
)

func (c Announce) Decide(int) ([]ParcelEvent, error) { return []ParcelEvent{Announced(c)}, nil }
func (c Collect) Decide(int) ([]ParcelEvent, error)  { return []ParcelEvent{Collected(c)}, nil }

var (
	parcelEvents = eventstore.NewCatalog(eventstore.TypeOf[Announced]("parcel.announced"), eventstore.TypeOf[Collected]("parcel.collected"))
	parcelType   = aggregate.Define("parcel", func(n int, _ ParcelEvent) int { return n + 1 }, parcelEvents)

	pickup = saga.Define(saga.Process[Collected]{
		Name: "pickup", Version: 1, Events: parcelEvents,
		Start: saga.StartOn(func(saga.Event[Announced]) Collected { return Collected{Person: "bob"} }).HoldSecond(),
		Steps: []saga.Step[Collected]{{
			Name: "collection", Do: saga.Wait[Collected](), Earlier: saga.CountEarlier, Deadline: time.Hour, NothingToUndo: "only waits",
			Succeeded: []saga.Answer[Collected]{saga.OnKey(
				saga.KeyOf(func(e saga.Event[Collected]) string { return e.Payload.Parcel }),
				func(_ Collected, e saga.Event[Collected]) Collected { return e.Payload })},
		}},
	})
)

// droppedEvents has a held start event, the count of an answer for an unknown child, and an answer that waits for
// its start event.
var droppedEvents = feature{
	name: "dropped events",
	register: func(s *shop) {
		parcels := daybook.Aggregate(s.App, parcelType)
		daybook.Command(s.App, "parcel.announce", parcels, Announce.Decide)
		daybook.Command(s.App, "parcel.collect", parcels, Collect.Decide)
		s.Sagas(saga.FromNow(pickup))
	},
	fill: func(t *tenant) {
		t.mustSend("twice", Announce{"ann", t.email("ann")})
		t.mustSend("twice", Announce{"ann", t.email("ann")})
		t.mustSend("twice", Collect{"twice", "ann", t.email("ann")})
		t.mustSend("counter", Collect{"early", "ann", t.email("ann")})
		t.mustSend(splitBasket, Accept{"stranger", "ann", t.email("ann")})
		t.catchUp()
		const straysSQL = "SELECT coalesce(sum(count), 0) = $1 FROM daybook.saga_drops WHERE saga = 'market' AND cause = 'item'"
		livetest.Until(t, t.shop().pool, "each tenant's stray answer is counted", straysSQL, 1+slices.Index(t.tenants, t))
		// Other features advance the clock by days, in which the answer would expire.
		livetest.Exec(t, t.shop().pool, "UPDATE daybook.saga_inputs SET arrived_at = $1 WHERE saga = 'pickup'", midnight.AddDate(1, 0, 0))
	},
	read: func(t *tenant) {
		const sql = "SELECT text FROM daybook.saga_history WHERE saga = 'market' AND key = $1 AND kind = 'ignored'"
		t.noteQuery("stray answer", sql, t.sagaKey(splitBasket))
		t.noteQuery("held start", "SELECT kind FROM daybook.saga_inputs WHERE saga = 'pickup' AND key LIKE $1", t.sagaKey("held:%"))
	},
	finish: func(t *tenant) {
		_, err := t.send("early", Announce{"bob", t.email("bob")})
		t.note("announce", "done", err)
		_, err = t.send("early", Collect{"early", "bob", t.email("bob")})
		t.note("collect again", "done", err)
		for _, key := range livetest.QueryColumn[string](t, t.shop().pool, "SELECT key FROM daybook.sagas WHERE saga = 'pickup' AND key LIKE $1", t.sagaKey("held:%")) {
			_, err := t.sagaOperator().Retry(t.Context(), sagaadmin.Of("pickup", key), "")
			t.note("run the held start", "done", err)
		}
		t.catchUp()
		_, err = t.send("twice", Collect{"twice", "bob", t.email("bob")})
		t.note("collect the second", "done", err)
		t.catchUp()
		t.noteQuery("runs of the held start's key", "SELECT state FROM daybook.sagas WHERE saga = 'pickup' AND key = $1 ORDER BY run", t.sagaKey("twice"))
		const sql = "SELECT count(DISTINCT event) FROM daybook.saga_history WHERE saga = 'pickup' AND key = $1"
		t.note("events in the history", livetest.QueryValue[int](t, t.shop().pool, sql, t.sagaKey("early")), err)
	},
}
