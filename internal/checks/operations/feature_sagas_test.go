package operations

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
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
		// ShipAfter counts from the shop's midnight.
		ShipAfter time.Duration
	}
	Billed    struct{}
	Paid      struct{}
	Canceled  struct{}
	Regretted struct {
		// FailsIn names the function of checkout that panics until it is repaired: "key", "fold" or none.
		FailsIn string
	}

	// Order lists what has happened to it.
	Order struct{ History string }

	Place  Placed
	Bill   struct{}
	Pay    struct{}
	Cancel struct{}
	Regret Regretted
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

func (c Place) Decide(Order) ([]OrderEvent, error)  { return []OrderEvent{Placed(c)}, nil }
func (Bill) Decide(Order) ([]OrderEvent, error)     { return []OrderEvent{Billed{}}, nil }
func (Pay) Decide(Order) ([]OrderEvent, error)      { return []OrderEvent{Paid{}}, nil }
func (Cancel) Decide(Order) ([]OrderEvent, error)   { return []OrderEvent{Canceled{}}, nil }
func (c Regret) Decide(Order) ([]OrderEvent, error) { return []OrderEvent{Regretted(c)}, nil }

var (
	orderEvents = eventstore.NewCatalog(
		eventstore.TypeOf[Placed]("order.placed"), eventstore.TypeOf[Billed]("order.billed"),
		eventstore.TypeOf[Paid]("order.paid"), eventstore.TypeOf[Canceled]("order.canceled"), eventstore.TypeOf[Regretted]("order.regretted"))
	orderType = aggregate.Define("order", Order.Evolve, orderEvents)
	paidOrder = saga.KeyOf(func(e saga.Event[Paid]) string { return e.Stream.ID })
)

const paymentPeriod = 10 * time.Hour

type checkoutState struct {
	ID, Order string
	Person    string `privacy:"subject"`
	Email     string `privacy:"personal"`
	ShipAfter time.Duration
	LeftOut   string
}

func startCheckout(e saga.Event[Placed]) checkoutState {
	return checkoutState{e.Stream.ID, e.Payload.Order, e.Payload.Person, e.Payload.Email, e.Payload.ShipAfter, ""}
}

// items are picked only for the orders that need them, to keep the test short.
func (o checkoutState) items() []string {
	if o.ID == "waiting" || o.ID == "unpaid" {
		return []string{"green tea", "milk", soldOutItem}
	}
	return nil
}

// soldOutItem is refused and left out. It is neither shipped nor put back.
const soldOutItem = "honey"

func (o checkoutState) leaveOut(item, _ string) checkoutState {
	o.LeftOut += " without " + item
	return o
}

// checkout picks an order's items, bills it, waits for its payment and its time, and ships it. It cancels an order that is
// not paid in time.
func checkout(s *shop) saga.Definition {
	type state = checkoutState
	forItem := func(action string) saga.Command[state] {
		return saga.Call(func(ctx context.Context, o state, call saga.Invocation) (struct{}, error) {
			if action == "pick" && call.Item == soldOutItem {
				return struct{}{}, bus.Refuse("sold_out", fmt.Errorf("there is no %s", call.Item))
			}
			s.outside.record(tenantOf(ctx), action+" "+call.Item+" of "+o.Order, o.Email)
			return struct{}{}, nil
		}, nil)
	}
	ship := func(ctx context.Context, o state, _ saga.Invocation) (struct{}, error) {
		if o.ID == "undecided" && s.outside.rejects("bad shipment of "+o.Order) {
			return struct{}{}, bus.Permanent(fmt.Errorf("cannot reach %s", o.Email))
		}
		s.outside.record(tenantOf(ctx), "shipment"+o.LeftOut+" of "+o.Order, o.Email)
		return struct{}{}, nil
	}
	offerReturn := func(o state) (string, Task) {
		name := "return of " + o.Order
		if o.ID == "late" {
			name = "bad " + name
		}
		return o.ID, Task{name, o.Person, o.Email}
	}
	readRegret := func(function string, e saga.Event[Regretted]) {
		if e.Payload.FailsIn == function && s.outside.rejects(unreadableRegret(cmp.Or(e.Metadata.Tenant, firstTenant))) {
			panic("cannot read the regret")
		}
	}
	regrettedOrder := saga.KeyOf(func(e saga.Event[Regretted]) string {
		if s.onRegretKey != nil {
			s.onRegretKey()
		}
		readRegret("key", e)
		return e.Stream.ID
	})
	regret := func(o state, e saga.Event[Regretted]) state {
		readRegret("fold", e)
		return o
	}
	return saga.Define(saga.Process[state]{
		Name: "checkout", Version: 1, Events: orderEvents, Start: saga.StartOn(startCheckout),
		CancelOn:      []saga.Answer[state]{saga.OnKey(regrettedOrder, regret)},
		CancelRefused: saga.Send(offerReturn),
		Steps: []saga.Step[state]{
			{Name: "pick", Each: state.items, Optional: true, OnItemRefusal: state.leaveOut, Do: forItem("pick"), Undo: forItem("put back")},
			{
				Name: "bill",
				Do:   saga.Send(func(o state) (string, Bill) { return o.ID, Bill{} }),
				Undo: saga.Send(func(o state) (string, Cancel) { return o.ID, Cancel{} }),
			},
			{
				Name: "payment", Do: saga.Wait[state](), Earlier: saga.CountEarlier, Deadline: paymentPeriod, NothingToUndo: "only waits",
				Succeeded: []saga.Answer[state]{saga.OnKey(paidOrder, func(o state, _ saga.Event[Paid]) state { return o })},
			},
			{Name: "rest", Do: saga.Until(func(o state) time.Time { return midnight.Add(o.ShipAfter) })},
			{Name: "ship", Do: saga.Call(ship, nil), Pivot: true},
			{Name: "thank", Do: saga.Send(func(o state) (string, Task) { return o.ID, Task{o.Order + " thanks", o.Person, o.Email} })},
		},
	})
}

// cards are the tasks that loyalty sends as it ends, by order. The first fails, which reopens the flow.
// The second stays open.
var cards = map[string]string{"late": "bad card of ", "open": "bad for now card of "}

// loyalty is a flow. For the order bad it calls a function, which grants vouchers and then fails until it is repaired.
// Two other orders get a card.
func loyalty(s *shop) saga.Definition {
	type state = checkoutState
	credit := func(ctx context.Context, o state, _ saga.Invocation) (int, error) {
		if err := s.grantVouchers(ctx, Granted{o.Person, o.Email}); err != nil {
			return 0, bus.Permanent(err)
		}
		if s.outside.rejects(o.Order + " points") {
			return 0, bus.Permanent(fmt.Errorf("cannot reach %s", o.Email))
		}
		s.outside.record(tenantOf(ctx), "points for "+o.Order, o.Email)
		return 5, nil
	}
	loyal := saga.KeyOf(func(e saga.Event[Placed]) string {
		if e.Stream.ID != "bad" && cards[e.Stream.ID] == "" {
			return ""
		}
		return e.Stream.ID
	})
	return saga.Define(saga.Flow[state]{
		Name: "loyalty", Version: 1, Events: orderEvents, Start: saga.StartOnKey(startCheckout, loyal),
		Reactions: []saga.Reaction[state]{
			saga.React(func(o state, _ saga.Event[Placed], fx *saga.Effects) state {
				if card := cards[o.ID]; card != "" {
					fx.Send("card", "card of "+o.ID, Task{card + o.Order, o.Person, o.Email})
					fx.Complete()
				} else {
					fx.Call("credit")
				}
				return o
			}),
			saga.ReactCall("credit", credit, func(o state, _ int, fx *saga.Effects) state {
				fx.Complete()
				return o
			}),
		},
	})
}

func mailAbout(subject string) func(saga.Event[Placed]) (string, SendMail) {
	return func(e saga.Event[Placed]) (string, SendMail) {
		return e.Stream.ID, SendMail{subject + e.Payload.Order, e.Payload.Person, e.Payload.Email}
	}
}

// The order done has been shipped. The order waiting will be paid, and unpaid will miss its deadline. The saga of paused
// has buffered its payment. That of bad is stuck, because its last step fails. That of resting waits for its time.
// The customers of undecided and late have cancelled: the pivot of undecided has an unknown outcome, and the command that
// refuses the cancellation of late fails.
var orderIDs = []string{"done", "waiting", "unpaid", "paused", "bad", "resting", "undecided", "late"}

// sagas has ended, reopened, waiting, paused and stuck instances, items, deadlines, cancellations, a flow's call,
// delayed commands and a reactor.
var sagas = feature{
	name: "sagas",
	register: func(s *shop) {
		s.orders = daybook.Aggregate(s.App, orderType)
		daybook.Command(s.App, "order.place", s.orders, Place.Decide)
		daybook.Command(s.App, "order.bill", s.orders, Bill.Decide)
		daybook.Command(s.App, "order.pay", s.orders, Pay.Decide)
		daybook.Command(s.App, "order.cancel", s.orders, Cancel.Decide)
		daybook.Command(s.App, "order.regret", s.orders, Regret.Decide)
		s.Sagas(
			saga.FromNow(checkout(s)),
			saga.FromNow(loyalty(s)),
			saga.FromNow(saga.NewReactor("confirm", orderEvents, saga.When(mailAbout("to confirm order ")))),
			saga.FromNow(saga.After("remind", paymentPeriod, orderEvents, saga.When(mailAbout("to remind of order ")), saga.Unless(paidOrder))))
	},
	fill: func(t *tenant) {
		t.outside.advanceTo(t.orderTime())
		for _, id := range orderIDs {
			place := Place{Order: t.mark(id), Person: "ann", Email: t.email("ann")}
			if id == "resting" {
				place.ShipAfter = t.orderTime() + paymentPeriod
			}
			t.mustSend(id, place)
		}
		t.catchUp()
		_, err := t.sagaOperator().Pause(t.Context(), sagaadmin.Of("checkout", t.sagaKey("paused")))
		t.must(err)
		for _, id := range []string{"done", "bad", "resting", "undecided", "late"} {
			t.mustSend(id, Pay{})
		}
		t.catchUp()
		t.mustSend("paused", Pay{})
		t.mustSend("undecided", Regret{})
		t.mustSend("late", Regret{})
		t.catchUp()
	},
	read: func(t *tenant) {
		for _, id := range append([]string{heldOrder}, orderIDs...) {
			order, err := t.shop().orders.Load(t.ctx(), id)
			t.note("order "+id, order.State.History, err)
			e, err := sagaadmin.Explain(t.Context(), t.shop().pool, "checkout", t.sagaKey(id))
			t.note("instance "+id, []any{e.State, "stuck:", e.Stuck, "timers:", len(e.Timers), "buffered:", e.Held, "has history:", len(e.Timeline) > 0, t.addressInSaga(id)}, err)
			t.note("instance "+id+" has the steps", describeSteps(e)+t.describeOutcome(e), err)
		}
		for _, id := range []string{"bad", "late"} {
			e, err := sagaadmin.Explain(t.Context(), t.shop().pool, "loyalty", t.sagaKey(id))
			t.note("instance of loyalty for "+id, []any{e.State, "stuck:", e.Stuck, describeSteps(e)}, err)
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
		t.outside.repair("bad shipment of " + t.mark("undecided"))
		t.outside.repair("bad return of " + t.mark("late"))
		_, err = t.sagaOperator().Retry(t.Context(), sagaadmin.Of("checkout", t.sagaKey("undecided"), t.sagaKey("late")), "")
		t.note("retry after a cancellation accepted", err == nil, nil)
		t.note("retry of a flow's call accepted", t.retryCredit() == nil, nil)
		t.outside.repair(cards["late"] + t.mark("late"))
		_, err = t.sagaOperator().Retry(t.Context(), sagaadmin.Of("loyalty", t.sagaKey("late")), "card")
		t.note("retry of a reopened flow accepted", err == nil, nil)
		t.catchUp()
		t.outside.advanceTo(t.orderTime() + paymentPeriod + 10*time.Minute) // a move postpones timers by its pause
	},
	proceed: func(t *tenant) {
		_, err := t.send("new", Place{Order: t.mark("new"), Person: "bob", Email: t.email("bob")})
		t.note("place", "done", err)
		t.catchUp()
		_, err = t.send("new", Pay{})
		t.note("pay", "done", err)
	},
}

func (t *tenant) retryCredit() error {
	t.outside.repair(t.mark("bad") + " points")
	_, err := t.sagaOperator().Retry(t.Context(), sagaadmin.Of("loyalty", t.sagaKey("bad")), "credit")
	return err
}

// describeSteps names the items, the steps that are not done, and the state of a cancellation.
func describeSteps(e sagaadmin.Explanation) string {
	var parts []string
	for _, s := range slices.Concat(e.Done, e.Now, e.Other, e.Compensated) {
		if s.LeftOut != "" {
			s.State = "left out"
		}
		if s.Item != "" || s.State != "done" {
			parts = append(parts, s.Name+" "+s.State)
		}
	}
	slices.Sort(parts)
	return fmt.Sprintf("%q, cancellation: %q", parts, e.Cancellation)
}

// describeOutcome says why a checkout was compensated. It returns "" for one in another state.
func (t *tenant) describeOutcome(e sagaadmin.Explanation) string {
	if e.State != "compensated" {
		return ""
	}
	page, err := sagaadmin.List(t.Context(), t.shop().pool, sagaadmin.Filter{Saga: e.Saga, State: e.State, Newest: true})
	t.must(err)
	for _, s := range page.Sagas {
		if s.Key == e.Key {
			return fmt.Sprintf(", outcome: %s %q", s.Outcome, s.OutcomeStep)
		}
	}
	return ", not listed"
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
