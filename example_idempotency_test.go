package daybook_test

import (
	"context"
	"errors"
	"fmt"
	"log"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
)

type (
	Ticket     struct{ Sold bool }
	SellTicket struct{ Buyer string }
	TicketSold struct{ Buyer string }
)

var ErrSoldOut = errors.New("sold out")

func (Ticket) Evolve(TicketSold) Ticket { return Ticket{Sold: true} }

func (c SellTicket) Decide(t Ticket) ([]TicketSold, error) {
	if t.Sold {
		return nil, ErrSoldOut
	}
	return []TicketSold{{Buyer: c.Buyer}}, nil
}

// Refuses gives ErrSoldOut a stored code, so that errors.Is also recognizes a repeated refusal.
var TicketType = aggregate.Define("ticket", Ticket.Evolve,
	eventstore.NewCatalog(eventstore.TypeOf[TicketSold]("ticket.sold")),
	aggregate.Refuses("sold_out", ErrSoldOut))

// An idempotency key makes a command safe to retry. A repeat gets the first outcome, whether that was a success or a
// refusal.
func ExampleApp_Send() {
	ctx := context.Background()
	pool, drop := newDatabase() // in an application: pgxpool.New
	defer drop()

	app := daybook.New(pool, daybook.Config{Strict: true})
	defer app.Close()
	daybook.Command(app, "ticket.sell", daybook.Aggregate(app, TicketType), SellTicket.Decide)
	if err := app.Migrate(ctx); err != nil {
		log.Fatal(err)
	}

	sell := func(buyer, key string) {
		reply, err := app.Send(ctx, "a1", SellTicket{Buyer: buyer}, bus.WithKey(key))
		switch {
		case err == nil:
			fmt.Printf("%s: sold (repeated: %t)\n", buyer, reply.Repeated)
		case errors.Is(err, ErrSoldOut):
			fmt.Printf("%s: refused with %s (repeated: %t)\n", buyer, reply.Code, reply.Repeated)
		case errors.Is(err, eventstore.ErrReusedKey):
			fmt.Printf("%s: the key belongs to another request\n", buyer)
		default:
			log.Fatal(err)
		}
	}
	sell("ada", "request-1")
	sell("ada", "request-1")
	sell("bob", "request-2")
	sell("bob", "request-2")
	sell("eve", "request-1")
	// Output:
	// ada: sold (repeated: false)
	// ada: sold (repeated: true)
	// bob: refused with sold_out (repeated: false)
	// bob: refused with sold_out (repeated: true)
	// eve: the key belongs to another request
}
