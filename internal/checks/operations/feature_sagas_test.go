package operations

import (
	"context"
	"slices"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/saga"
	sagaadmin "github.com/daybook-go/daybook/saga/admin"
)

type (
	OrderEvent any
	Placed     struct {
		Order  string
		Person string `privacy:"subject"`
		Email  string `privacy:"personal"`
	}
	Billed   struct{}
	Paid     struct{}
	Canceled struct{}

	// Order lists what has happened to it.
	Order struct{ History string }

	Place  Placed
	Bill   struct{}
	Pay    struct{}
	Cancel struct{}
)

func (o Order) Evolve(e OrderEvent) Order {
	switch e.(type) {
	case Placed:
		o.History += "placed"
	case Billed:
		o.History += ", billed"
	case Paid:
		o.History += ", paid"
	case Canceled:
		o.History += ", canceled"
	}
	return o
}

func (c Place) Decide(Order) ([]OrderEvent, error) { return []OrderEvent{Placed(c)}, nil }
func (Bill) Decide(Order) ([]OrderEvent, error)    { return []OrderEvent{Billed{}}, nil }
func (Pay) Decide(Order) ([]OrderEvent, error)     { return []OrderEvent{Paid{}}, nil }
func (Cancel) Decide(Order) ([]OrderEvent, error)  { return []OrderEvent{Canceled{}}, nil }

var (
	orderEvents = eventstore.NewCatalog(
		eventstore.TypeOf[Placed]("order.placed"), eventstore.TypeOf[Billed]("order.billed"),
		eventstore.TypeOf[Paid]("order.paid"), eventstore.TypeOf[Canceled]("order.canceled"))
	orderType = aggregate.Define("order", Order.Evolve, orderEvents)
	paidOrder = saga.KeyOf(func(e saga.Event[Paid]) string { return e.Stream.ID })
)

const paymentPeriod = 10 * time.Hour

type checkoutState struct {
	ID, Order string
	Person    string `privacy:"subject"`
	Email     string `privacy:"personal"`
}

// checkout bills an order, waits for its payment and ships it. It cancels an order that is not paid in time.
func checkout(s *shop) saga.Definition {
	type state = checkoutState
	ship := func(ctx context.Context, o state, _ saga.Invocation) (struct{}, error) {
		s.outside.record(tenantOf(ctx), "shipment of "+o.Order, o.Email)
		return struct{}{}, nil
	}
	return saga.Define(saga.Process[state]{
		Name: "checkout", Version: 1, Events: orderEvents,
		Start: saga.StartOn(func(e saga.Event[Placed]) state {
			return state{e.Stream.ID, e.Payload.Order, e.Payload.Person, e.Payload.Email}
		}),
		Steps: []saga.Step[state]{
			{
				Name:      "bill",
				Do:        saga.Send(func(o state) (string, Bill) { return o.ID, Bill{} }),
				Succeeded: []saga.Answer[state]{saga.OnKey(paidOrder, func(o state, _ saga.Event[Paid]) state { return o })},
				Deadline:  paymentPeriod,
				Undo:      saga.Send(func(o state) (string, Cancel) { return o.ID, Cancel{} }),
			},
			{Name: "ship", Do: saga.Call(ship, nil), Pivot: true},
			{Name: "thank", Do: saga.Send(func(o state) (string, Task) { return o.ID, Task{o.Order + " thanks", o.Person, o.Email} })},
		},
	})
}

func mailAbout(subject string) func(saga.Event[Placed]) (string, SendMail) {
	return func(e saga.Event[Placed]) (string, SendMail) {
		return e.Stream.ID, SendMail{subject + e.Payload.Order, e.Payload.Person, e.Payload.Email}
	}
}

// The order done has been shipped. The order waiting will be paid, and unpaid will miss its deadline. The saga of paused
// has buffered its payment. That of bad is stuck, because its last step fails.
var orderIDs = []string{"done", "waiting", "unpaid", "paused", "bad"}

// sagas has ended, waiting, paused and stuck instances, deadlines, delayed commands and a reactor.
var sagas = feature{
	name: "sagas",
	register: func(s *shop) {
		s.orders = daybook.Aggregate(s.App, orderType)
		daybook.Command(s.App, "order.place", s.orders, Place.Decide)
		daybook.Command(s.App, "order.bill", s.orders, Bill.Decide)
		daybook.Command(s.App, "order.pay", s.orders, Pay.Decide)
		daybook.Command(s.App, "order.cancel", s.orders, Cancel.Decide)
		s.Sagas(
			saga.FromNow(checkout(s)),
			saga.FromNow(saga.NewReactor("confirm", orderEvents, saga.When(mailAbout("to confirm order ")))),
			saga.FromNow(saga.After("remind", paymentPeriod, orderEvents, saga.When(mailAbout("to remind of order ")), saga.Unless(paidOrder))))
	},
	fill: func(t *tenant) {
		t.outside.advanceTo(t.orderTime())
		for _, id := range orderIDs {
			t.mustSend(id, Place{t.mark(id), "ann", t.email("ann")})
		}
		t.catchUp()
		_, err := t.sagaOperator().Pause(t.Context(), sagaadmin.Of("checkout", t.sagaKey("paused")))
		t.must(err)
		t.catchUp()
		for _, id := range []string{"done", "paused", "bad"} {
			t.mustSend(id, Pay{})
		}
		t.catchUp()
	},
	read: func(t *tenant) {
		for _, id := range orderIDs {
			order, err := t.shop().orders.Load(t.ctx(), id)
			t.note("order "+id, order.State.History, err)
			e, err := sagaadmin.Explain(t.Context(), t.shop().pool, "checkout", t.sagaKey(id))
			t.note("instance "+id, []any{e.State, "stuck:", e.Stuck, "timers:", len(e.Timers), "buffered:", e.Held, "has history:", len(e.Timeline) > 0, t.addressInSaga(id)}, err)
		}
	},
	finish: func(t *tenant) {
		_, err := t.send("waiting", Pay{})
		t.note("pay", "done", err)
		_, err = t.sagaOperator().Resume(t.Context(), sagaadmin.Of("checkout", t.sagaKey("paused")), false)
		t.note("resumption accepted", err == nil, nil)
		t.outside.repair(t.mark("bad") + " thanks")
		_, err = t.sagaOperator().Retry(t.Context(), sagaadmin.Of("checkout", t.sagaKey("bad")), "thank")
		t.note("retry accepted", err == nil, nil)
		t.catchUp()
		t.outside.advanceTo(t.orderTime() + paymentPeriod)
	},
	proceed: func(t *tenant) {
		_, err := t.send("new", Place{t.mark("new"), "bob", t.email("bob")})
		t.note("place", "done", err)
		t.catchUp()
		_, err = t.send("new", Pay{})
		t.note("pay", "done", err)
	},
}

// orderTime gives each tenant its own hour, so that one's timers can fire while those of the next still wait.
func (t *tenant) orderTime() time.Duration {
	return time.Duration(1+slices.Index(t.tenants, t)) * time.Hour
}

// addressInSaga decrypts the state of a checkout, which no API returns.
func (t *tenant) addressInSaga(id string) string {
	var state checkoutState
	for _, sealed := range livetest.QueryColumn[[]byte](t, t.shop().pool, "SELECT data FROM daybook.sagas WHERE saga = 'checkout' AND key = $1", t.sagaKey(id)) {
		data, _, err := personal.Reveal(sealed)
		t.must(err)
		t.must(eventstore.Msgpack.Unmarshal(data, &state))
	}
	return state.Email
}

func (t *tenant) sagaKey(id string) string {
	if t.storedName() == "" {
		return id
	}
	return t.name + "/" + id
}

func (t *tenant) sagaOperator() sagaadmin.Operator {
	return sagaadmin.Operator{DB: t.shop().pool, Actor: "operator", Reason: "ticket 4"}
}
