package operations

import (
	"errors"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
)

type SeatTaken struct{ Seat, Show string }

func countSeats(n int, _ SeatTaken) int { return n + 1 }

var (
	seatKey    = eventstore.UniqueKey{Name: "seat"}
	seatEvents = eventstore.NewCatalog(eventstore.TypeOf[SeatTaken]("seat.taken",
		eventstore.Claims(seatKey, func(e SeatTaken) string { return e.Seat }),
		eventstore.Tagged("show", func(e SeatTaken) string { return e.Show })))
	ticketType = aggregate.Define("ticket", countSeats, seatEvents)
	seatsSold  = aggregate.NewBoundary("show", countSeats, seatEvents)
)

// tags has a unique key and a boundary. All tenants use the same seats.
var tags = feature{
	name:     "tags",
	register: func(s *shop) { s.tickets = daybook.Aggregate(s.App, ticketType) },
	fill: func(t *tenant) {
		t.sellSeat("1", "A1")
		t.sellSeat("2", "A2")
	},
	read: func(t *tenant) {
		owner, _, err := seatKey.Owner(t.ctx(), t.shop().Store(), "A1")
		t.note("owner of A1", owner, err)
	},
	proceed: func(t *tenant) {
		t.sellSeat("3", "A1")
		t.sellSeat("4", "A3")
	},
}

func (t *tenant) sellSeat(ticket, seat string) {
	s := t.shop()
	var sold int
	_, err := aggregate.Transact(t.ctx(), s.Store(), func(w *aggregate.Work) (err error) {
		sold, err = seatsSold.Read(w, t.mark("hamlet"))
		return errors.Join(err, s.tickets.In(w, ticket).Decide(func(int) ([]SeatTaken, error) { return []SeatTaken{{seat, t.mark("hamlet")}}, nil }))
	})
	t.note("seats sold before "+seat, sold, err)
}
