package sagatest_test

import (
	"testing"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/kittest"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/sagatest"
)

// The events and commands of an order.
type (
	OrderPlaced   struct{ Cents int64 }
	StockReserved struct{}
	PaymentTaken  struct{}

	ReserveStock struct{}
	ReleaseStock struct{}
	TakePayment  struct{ Cents int64 }
	Refund       struct{}
)

// State is the state of one instance of Checkout.
type State struct {
	Order string
	Cents int64
}

func (s State) reserve() (string, ReserveStock) { return s.Order, ReserveStock{} }
func (s State) release() (string, ReleaseStock) { return s.Order, ReleaseStock{} }
func (s State) pay() (string, TakePayment)      { return s.Order, TakePayment{s.Cents} }
func (s State) refund() (string, Refund)        { return s.Order, Refund{} }

func (s State) reserved(saga.Event[StockReserved]) State { return s }
func (s State) paid(saga.Event[PaymentTaken]) State      { return s }

var Checkout = saga.Define(saga.Process[State]{
	Name: "checkout", Version: 1,
	Events: eventstore.NewCatalog(eventstore.TypeOf[OrderPlaced]("order.placed"),
		eventstore.TypeOf[StockReserved]("stock.reserved"), eventstore.TypeOf[PaymentTaken]("payment.taken")),
	Start: saga.StartOn(func(e saga.Event[OrderPlaced]) State { return State{e.Stream.ID, e.Payload.Cents} }),
	Steps: []saga.Step[State]{
		{
			Name: "reserve-stock", Do: saga.Send(State.reserve), Undo: saga.Send(State.release),
			Succeeded: []saga.Answer[State]{saga.On(State.reserved)},
		},
		{
			Name: "take-payment", Do: saga.Send(State.pay), Undo: saga.Send(State.refund),
			Succeeded: []saga.Answer[State]{saga.On(State.paid)}, Deadline: 15 * time.Minute,
		},
	},
})

// The payment misses its deadline, so both steps are compensated.
func Example() {
	kittest.Example(func(t testing.TB) { // the body of a test function
		sagatest.For(t, Checkout).
			Given(OrderPlaced{Cents: 500}).
			When(StockReserved{}).ThenSends(TakePayment{Cents: 500}).
			WhenDeadline("take-payment").ThenCompensates("take-payment", "reserve-stock").
			ThenCompensated()
	})
	// Output: PASS
}
