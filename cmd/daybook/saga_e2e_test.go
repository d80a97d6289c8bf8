package main

import (
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/buses"
	"github.com/daybook-go/daybook/internal/command/dispatch"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/saga/sagamanager"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/admin"
)

// A parcel is booked and then shipped. Shipping is refused while its carrier is closed.
type (
	parcelOrdered struct{}
	carrierClosed struct{ Closed bool }
	parcelBooked  struct{}
	parcelShipped struct{}

	bookParcel   struct{}
	unbookParcel struct{}
	shipParcel   struct{}

	parcel struct{ Closed, Booked, Shipped bool }
)

func (p parcel) Evolve(e any) parcel {
	switch e := e.(type) {
	case carrierClosed:
		p.Closed = e.Closed
	case parcelBooked:
		p.Booked = true
	case parcelShipped:
		p.Shipped = true
	}
	return p
}

var errCarrierClosed = errors.New("the carrier is closed")

func (bookParcel) Decide(parcel) ([]any, error)   { return []any{parcelBooked{}}, nil }
func (unbookParcel) Decide(parcel) ([]any, error) { return nil, nil }
func (shipParcel) Decide(p parcel) ([]any, error) {
	if p.Closed {
		return nil, errCarrierClosed
	}
	return []any{parcelShipped{}}, nil
}

var (
	parcelEvents = eventstore.NewCatalog(eventstore.TypeOf[parcelOrdered]("parcel.ordered"), eventstore.TypeOf[carrierClosed]("parcel.carrier"),
		eventstore.TypeOf[parcelBooked]("parcel.booked"), eventstore.TypeOf[parcelShipped]("parcel.shipped"))
	parcels = aggregate.Define("parcel", parcel.Evolve, parcelEvents)
)

type delivery struct{ Parcel string }

func (d delivery) book() (string, bookParcel)     { return d.Parcel, bookParcel{} }
func (d delivery) unbook() (string, unbookParcel) { return d.Parcel, unbookParcel{} }
func (d delivery) ship() (string, shipParcel)     { return d.Parcel, shipParcel{} }

func deliveries() saga.Definition { return deliveriesVersion(1) }

func deliveriesVersion(version int) saga.Definition {
	return saga.Define(saga.Process[delivery]{
		Name: "delivery", Version: version, Events: parcelEvents,
		Start: saga.StartOn(func(e saga.Event[parcelOrdered]) delivery { return delivery{Parcel: e.Stream.ID} }),
		Steps: []saga.Step[delivery]{
			{Name: "book", Do: saga.Send(delivery.book), Undo: saga.Send(delivery.unbook), Pivot: true},
			{Name: "ship", Do: saga.Send(delivery.ship)},
		},
	})
}

// parcelFixture is a store with the delivery saga. Its manager and dispatcher can run in this process.
type parcelFixture struct {
	*sagaFixture
	store *pgstore.Store
}

func newParcelFixture(t *testing.T) *parcelFixture {
	t.Helper()
	pool := pgtest.New(t)
	store := livetest.Store(t, pool, pgstore.Config{})
	if err := sagamanager.Install(t.Context(), pool, deliveries()); err != nil {
		t.Fatal(err)
	}
	return &parcelFixture{sagaFixture: &sagaFixture{t: t, pool: pool, url: pgtest.URL(pool)}, store: store}
}

func (d *parcelFixture) bus() *bus.Bus {
	b := buses.New(buses.Config{}, bus.Idempotent(d.store))
	repository := aggregate.NewRepository(d.store, parcels)
	bus.HandleAddressed(b, bus.TypeOf[bookParcel]("parcel.book"), repository, bookParcel.Decide)
	bus.HandleAddressed(b, bus.TypeOf[unbookParcel]("parcel.unbook"), repository, unbookParcel.Decide)
	bus.HandleAddressed(b, bus.TypeOf[shipParcel]("parcel.ship"), repository, shipParcel.Decide)
	return b
}

func (d *parcelFixture) startDispatcher() (stop func()) {
	d.t.Helper()
	dispatcher, err := dispatch.NewDispatcher(d.pool, dispatch.Local(d.store.Outbox()), d.bus(), dispatch.Config{Wake: d.store.Wake, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		d.t.Fatal(err)
	}
	return livetest.Start(d.t, dispatcher.Run)
}

func (d *parcelFixture) startManager() (stop func()) {
	d.t.Helper()
	manager, err := sagamanager.New(d.pool, d.store.Log(), dispatch.ForSagas(d.bus(), d.store.Outbox()),
		sagamanager.Config{Poll: 20 * time.Millisecond, Wake: d.store.Wake}, deliveries())
	if err != nil {
		d.t.Fatal(err)
	}
	return livetest.Start(d.t, manager.Run)
}

func (d *parcelFixture) append(id string, events ...any) {
	d.t.Helper()
	var data []eventstore.EventData
	for _, e := range events {
		one, err := parcelEvents.Encode(e)
		if err != nil {
			d.t.Fatal(err)
		}
		data = append(data, one)
	}
	if _, err := d.store.Append(d.t.Context(), eventstore.To(eventstore.NewStreamID("parcel", id), eventstore.AnyVersion, data...)); err != nil {
		d.t.Fatal(err)
	}
}

// until waits until the explanation of an instance satisfies done, and returns it.
func (d *parcelFixture) until(id, description string, done func(admin.Explanation) bool) admin.Explanation {
	d.t.Helper()
	var e admin.Explanation
	livetest.Eventually(d.t, description, func() bool {
		var err error
		e, err = admin.Explain(d.t.Context(), d.pool, "delivery", id)
		if err != nil && !errors.Is(err, admin.ErrNoInstance) {
			d.t.Fatal(err)
		}
		return err == nil && done(e)
	}, func() string { return e.Sentence })
	return e
}

func isCompleted(e admin.Explanation) bool { return e.State == "completed" }

// Stuck sagas complete after an operator has removed the cause and retried them.
func TestStuckSagasEndToEnd(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	d := newParcelFixture(t)
	d.startDispatcher()
	stopManager := d.startManager()
	for _, id := range []string{"1", "2", "3"} {
		d.append(id, carrierClosed{true}, parcelOrdered{})
	}
	d.append("4", parcelOrdered{})
	d.until("4", "the saga with an open carrier completes", isCompleted)
	for _, id := range []string{"1", "2", "3"} {
		d.until(id, "the other sagas are stuck", func(e admin.Explanation) bool { return e.Stuck })
	}
	out := d.wantError(exitStuck, `delivery "1" is stuck: dead_letter`, "why", "delivery", "1")
	wantContains(t, out, `delivery "1" is stuck at ship since `, "the carrier is closed", "; parcel.ship to parcel-1 (ship) was sent at ", "and was refused at ", "\ndone         book\n", "daybook saga retry delivery 1 --step ship --reason WHY")
	if headline, _, _ := strings.Cut(out, "\n"); strings.Count(headline, "the carrier is closed") != 1 {
		t.Errorf("got the headline %q, want the error once", headline)
	}
	wantContains(t, d.run("list", "delivery", "--stuck"), "\n1    1", "\n2    1", "\n3    1", "dead_letter")

	// A retry before the cause is removed is refused again.
	before := d.until("1", "saga 1 is stuck", func(e admin.Explanation) bool { return e.Stuck })
	wantContains(t, d.run("retry", "delivery", "1", "--step", "ship", "--reason", "perhaps", "--wait"), "done: 1 of 1 done, 0 refused")
	d.until("1", "saga 1 is stuck again", func(e admin.Explanation) bool { return e.Stuck && len(e.Timeline) >= len(before.Timeline)+3 })

	d.append("1", carrierClosed{false})
	out = d.run("retry", "delivery", "1", "--step", "ship", "--reason", "the carrier is open", "--actor", "ann", "--wait")
	wantContains(t, out, ": retry 1 instance of delivery\n", "done: 1 of 1 done, 0 refused")
	e := d.until("1", "saga 1 completes", isCompleted)
	if len(e.Actions) != 2 || e.Actions[1].Actor != "ann" || e.Actions[1].State != "done" || len(e.ToCome) != 0 {
		t.Errorf("got %+v, want two actions, the last done by ann, and no remaining step", e)
	}
	wantContains(t, d.run("history", "delivery", "1"), "started", "stuck", "action", "ann", "the carrier is open", "completed")

	// A plan for several instances waits while no manager runs, and is executed when one starts.
	stopManager()
	d.append("2", carrierClosed{false})
	livetest.Eventually(t, "the manager's lease ends", func() bool {
		return livetest.QueryValue[bool](t, d.pool, `SELECT NOT EXISTS (SELECT FROM daybook.segments WHERE consumer = 'saga-delivery' AND expires_at > clock_timestamp())`)
	})
	out = d.run("retry", "delivery", "--all-stuck", "--reason", "the carrier is open", "--yes")
	wantContains(t, out, ": retry 2 instances of delivery\n", "waiting: no process runs the manager of delivery")
	d.startManager()
	d.until("2", "saga 2 completes", isCompleted)
	d.until("3", "saga 3 is stuck again", func(e admin.Explanation) bool { return e.Stuck && len(e.Actions) == 1 && e.Actions[0].State == "done" })

	// The operator records the result of the last saga's step manually.
	d.run("answer", "delivery", "3", "--step", "ship", "--reason", "by telephone", "--wait")
	e = d.until("3", "saga 3 completes", isCompleted)
	if n := len(e.Done); n != 2 || !e.Done[1].Marked {
		t.Errorf("got steps %+v, want two, the second marked manually", e.Done)
	}
	wantContains(t, d.run("why", "delivery", "3"), `delivery "3" was completed at `, "ship (manually)")
	d.wantError(exitRefused, "has ended", "retry", "delivery", "3", "--reason", "x")
}

// Without a dispatcher, "why" shows the command waiting in the outbox. A paused saga buffers the reply.
func TestPausedSagaBuffersReply(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	d := newParcelFixture(t)
	d.startManager()
	d.append("1", parcelOrdered{})
	d.until("1", "the command is in the outbox", func(e admin.Explanation) bool {
		return len(e.Commands) == 1 && e.Commands[0].Where == flow.WhereOutbox
	})
	wantContains(t, d.run("why", "delivery", "1"), `delivery "1" has been waiting for an answer to book`, "is in the outbox at position", "waiting for the dispatcher", "\nnext         ship\n")
	d.run("pause", "delivery", "1", "--reason", "stocktaking", "--actor", "ann", "--wait")
	wantContains(t, d.wantError(exitStuck, "paused", "why", "delivery", "1"), "was paused by ann: stocktaking", "daybook saga resume delivery 1 --reason WHY")
	wantContains(t, d.run("list", "delivery", "--reason-is", "paused"), "\n1    1", "paused")
	wantContains(t, d.wantError(exitPlanFailed, "1 of 1 instance refused", "pause", "delivery", "1", "--reason", "x", "--wait"), "refused: 1 run 1: it is paused already")

	d.startDispatcher()
	d.until("1", "the reply is buffered", func(e admin.Explanation) bool { return e.Held > 0 })
	d.run("resume", "delivery", "1", "--shift", "--reason", "done", "--wait")
	d.until("1", "the saga completes", isCompleted)
	out, err := run(t, "status", "--database", d.url)
	if err != nil || !strings.Contains(out, "SAGA ") || strings.Contains(out, "sagas are stuck") {
		t.Errorf("status: got %v, want a saga table without stuck sagas:\n%s", err, out)
	}
}
