package daybook_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"
	"strings"

	"github.com/jackc/pgx/v5/stdlib"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/aggregate/commandhttp"
	"github.com/daybook-go/daybook/eventstore"
)

// The examples for the guides on writing: commands, HTTP, rules across streams and transactions.

// An idempotency key makes a command safe to retry. A repeat gets the first outcome, whether that was a success or a
// refusal.
func ExampleApp_Send() {
	type (
		Ticket     struct{ Sold bool }
		SellTicket struct{ Buyer string }
		TicketSold struct{ Buyer string }
	)

	errSoldOut := errors.New("sold out")

	evolve := func(Ticket, TicketSold) Ticket { return Ticket{Sold: true} }

	decide := func(c SellTicket, t Ticket) ([]TicketSold, error) {
		if t.Sold {
			return nil, errSoldOut
		}
		return []TicketSold{{Buyer: c.Buyer}}, nil
	}

	// Refuses gives errSoldOut a stored code, so that errors.Is also recognizes a repeated refusal.
	ticketType := aggregate.Define("ticket", evolve,
		eventstore.NewCatalog(eventstore.TypeOf[TicketSold]("ticket.sold")),
		aggregate.Refuses("sold_out", errSoldOut))

	ctx := context.Background()
	pool, drop := newDatabase() // in an application: pgxpool.New
	defer drop()

	app := daybook.New(pool, daybook.Config{})
	defer app.Close()
	daybook.Command(app, "ticket.sell", daybook.Aggregate(app, ticketType), decide)
	if err := app.Migrate(ctx); err != nil {
		log.Fatal(err)
	}

	sell := func(buyer, key string) {
		reply, err := app.Send(ctx, "a1", SellTicket{Buyer: buyer}, bus.WithKey(key))
		switch {
		case err == nil:
			fmt.Printf("%s: sold (repeated: %t)\n", buyer, reply.Repeated)
		case errors.Is(err, errSoldOut):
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

// Package commandhttp serves the commands of an App over HTTP. OrderType is an aggregate, and its command Place has a
// Validate method that requires a positive amount.
func ExampleApp_Bus() {
	// post sends a JSON request to api, and prints the status of the response.
	post := func(api http.Handler, path, key, body string) {
		r := httptest.NewRequest(http.MethodPost, path, strings.NewReader(body))
		r.Header.Set("Content-Type", "application/json")
		r.Header.Set("Idempotency-Key", key)
		w := httptest.NewRecorder()
		api.ServeHTTP(w, r)
		fmt.Println(w.Code, http.StatusText(w.Code))
	}

	ctx := context.Background()
	pool, drop := newDatabase() // in an application: pgxpool.New
	defer drop()

	app := daybook.New(pool, daybook.Config{})
	defer app.Close()
	daybook.Command(app, "order.place", daybook.Aggregate(app, OrderType), Place.Decide)
	if err := app.Migrate(ctx); err != nil {
		log.Fatal(err)
	}

	api, err := commandhttp.New(commandhttp.Config{Bus: app.Bus(), Operations: app.Queue(), Caller: commandhttp.Anonymous})
	if err != nil {
		log.Fatal(err)
	}
	defer api.Close()
	commandhttp.Command(api, "POST /orders/{id}", commandhttp.Endpoint[Place]{
		To:     func(r *http.Request, _ Place) string { return r.PathValue("id") },
		Status: http.StatusCreated,
	})

	// A service would now call app.Run(ctx, daybook.Serve(&http.Server{Addr: ":8080", Handler: api})).
	post(api, "/orders/42", "request-1", `{"Cents": 500}`)
	post(api, "/orders/42", "request-1", `{"Cents": 500}`) // a retry gets the same response, and appends nothing
	post(api, "/orders/43", "request-2", `{"Cents": -1}`)  // invalid
	// Output:
	// 201 Created
	// 201 Created
	// 422 Unprocessable Entity
}

// region rename

type Renamed struct{ Name string }

var TeamName = eventstore.UniqueKey{Name: "team-name", Normalize: strings.ToLower}

// A team holds one name at a time.
var TeamEvents = eventstore.NewCatalog(eventstore.TypeOf[Renamed]("team.renamed",
	eventstore.ReleasesAll[Renamed](TeamName),
	eventstore.Claims(TeamName, func(e Renamed) string { return e.Name })))

// endregion

var TeamType = aggregate.Define("team", func(_ string, e Renamed) string { return e.Name }, TeamEvents)

type Rename struct{ Name string }

func (c Rename) Decide(string) ([]Renamed, error) { return []Renamed{Renamed(c)}, nil }

// A unique key lets only one stream hold a value at a time.
func ExampleAggregate_uniqueKey() {
	ctx := context.Background()
	pool, drop := newDatabase() // in an application: pgxpool.New
	defer drop()

	app := daybook.New(pool, daybook.Config{})
	defer app.Close()
	daybook.Command(app, "team.rename", daybook.Aggregate(app, TeamType), Rename.Decide)
	if err := app.Migrate(ctx); err != nil {
		log.Fatal(err)
	}

	rename := func(team, name string) {
		_, err := app.Send(ctx, team, Rename{Name: name})
		fmt.Printf("team %s, %s: %v\n", team, name, err)
	}
	rename("1", "Gophers")
	rename("2", "GOPHERS")
	rename("1", "Elephants") // releases the old name
	rename("2", "GOPHERS")
	fmt.Println(TeamName.Owner(ctx, app.Store(), "Gophers"))
	// Output:
	// team 1, Gophers: <nil>
	// team 2, GOPHERS: the team-name "gophers" is already taken
	// team 1, Elephants: <nil>
	// team 2, GOPHERS: <nil>
	// team-2 true <nil>
}

// A boundary folds the events with one tag from any streams. If another such event is stored first, the unit of work
// runs again. Here a coupon can be redeemed twice.
func ExampleApp_Store_boundary() {
	type CouponRedeemed struct{ Coupon string }

	cartEvents := eventstore.NewCatalog(eventstore.TypeOf[CouponRedeemed]("cart.coupon-redeemed",
		eventstore.Tagged("coupon", func(e CouponRedeemed) string { return e.Coupon })))
	cartType := aggregate.Define("cart", func(_ string, e CouponRedeemed) string { return e.Coupon }, cartEvents)

	// redemptions counts the uses of one coupon in all carts.
	redemptions := aggregate.NewBoundary("coupon", func(n int, _ CouponRedeemed) int { return n + 1 }, cartEvents)

	ctx := context.Background()
	pool, drop := newDatabase() // in an application: pgxpool.New
	defer drop()

	app := daybook.New(pool, daybook.Config{})
	defer app.Close()
	carts := daybook.Aggregate(app, cartType)
	if err := app.Migrate(ctx); err != nil {
		log.Fatal(err)
	}

	for _, cart := range []string{"ada", "bob", "eve"} {
		_, err := aggregate.Transact(ctx, app.Store(), func(w *aggregate.Work) error {
			if n, err := redemptions.Read(w, "SPRING"); err != nil {
				return err
			} else if n >= 2 {
				return errors.New("the coupon is used up")
			}
			return carts.In(w, cart).Decide(func(string) ([]CouponRedeemed, error) { return []CouponRedeemed{{"SPRING"}}, nil })
		})
		fmt.Printf("%s: %v\n", cart, err)
	}
	// Output:
	// ada: <nil>
	// bob: <nil>
	// eve: the coupon is used up
}

// A counter and its invoice commit together, so neither a refusal nor a rollback leaves a gap in the numbers. The number
// is stored with the command's idempotency key, so a duplicate gets it again.
func ExampleTransaction() {
	type (
		NumberTaken struct{ Number int }
		Billed      struct{ Number, Cents int }
	)

	// A counter's state is the last number that was taken.
	counterType := aggregate.Define("counter", func(_ int, e NumberTaken) int { return e.Number },
		eventstore.NewCatalog(eventstore.TypeOf[NumberTaken]("counter.number-taken")))
	billType := aggregate.Define("bill", func(_ Billed, e Billed) Billed { return e },
		eventstore.NewCatalog(eventstore.TypeOf[Billed]("bill.issued")))

	type Bill struct {
		Order string
		Cents int
	}

	ctx := context.Background()
	pool, drop := newDatabase() // in an application: pgxpool.New
	defer drop()

	app := daybook.New(pool, daybook.Config{})
	defer app.Close()
	counters, bills := daybook.Aggregate(app, counterType, aggregate.WithCache(1<<20)), daybook.Aggregate(app, billType)

	// region invoice
	daybook.Transaction(app, "order.bill", func(_ context.Context, w *aggregate.Work, c Bill) (int, error) {
		counter := counters.In(w, "invoices-2026")
		last, err := counter.State()
		if err != nil {
			return 0, err
		}
		counter.Append(NumberTaken{last + 1})
		return last + 1, bills.In(w, c.Order).Create(func(Billed) ([]Billed, error) {
			if c.Cents <= 0 {
				return nil, errors.New("nothing to bill")
			}
			return []Billed{{last + 1, c.Cents}}, nil
		})
	})
	// endregion
	if err := app.Migrate(ctx); err != nil {
		log.Fatal(err)
	}

	bill := func(ctx context.Context, order string, cents int) {
		number, _, err := app.Call[int](ctx, "", Bill{order, cents}, bus.WithKey("bill "+order))
		fmt.Printf("%s: %v, %v\n", order, number, err)
	}
	bill(ctx, "a", 500)
	bill(ctx, "b", 0)

	tx, err := pool.Begin(ctx)
	if err != nil {
		log.Fatal(err)
	}
	bill(app.WithTx(tx).Context(ctx), "c", 700)
	fmt.Println("rollback:", tx.Rollback(ctx))

	bill(ctx, "d", 900)
	bill(ctx, "a", 500) // a duplicate
	// Output:
	// a: 1, <nil>
	// b: 0, nothing to bill
	// c: 2, <nil>
	// rollback: <nil>
	// d: 2, <nil>
	// a: 1, <nil>
}

// A command in the application's transaction commits or rolls back with the application's rows.
func ExampleApp_WithSQLTx() {
	type (
		SellTicket struct{ Buyer string }
		TicketSold struct{ Buyer string }
	)
	ticketType := aggregate.Define("ticket", func(bool, TicketSold) bool { return true },
		eventstore.NewCatalog(eventstore.TypeOf[TicketSold]("ticket.sold")))
	decide := func(c SellTicket, sold bool) ([]TicketSold, error) {
		if sold {
			return nil, errors.New("sold out")
		}
		return []TicketSold{{Buyer: c.Buyer}}, nil
	}

	ctx := context.Background()
	pool, drop := newDatabase() // in an application: pgxpool.New
	defer drop()
	db := stdlib.OpenDBFromPool(pool) // or sql.Open("pgx", url)
	defer db.Close()
	if _, err := db.ExecContext(ctx, "CREATE TABLE invoices (buyer text)"); err != nil {
		log.Fatal(err)
	}

	app := daybook.New(pool, daybook.Config{})
	defer app.Close()
	daybook.Command(app, "ticket.sell", daybook.Aggregate(app, ticketType), decide)
	if err := app.Migrate(ctx); err != nil {
		log.Fatal(err)
	}

	sell := func(ticket, buyer string) error {
		tx, err := db.BeginTx(ctx, nil)
		if err != nil {
			return err
		}
		defer tx.Rollback()
		if _, err := tx.ExecContext(ctx, "INSERT INTO invoices (buyer) VALUES ($1)", buyer); err != nil {
			return err
		}
		if _, err := app.WithSQLTx(tx).Send(ctx, ticket, SellTicket{Buyer: buyer}); err != nil {
			return err
		}
		return tx.Commit()
	}
	fmt.Println("ada:", sell("a1", "ada"))
	fmt.Println("bob:", sell("a1", "bob"))

	var buyers string
	if err := db.QueryRowContext(ctx, "SELECT string_agg(buyer, ', ') FROM invoices").Scan(&buyers); err != nil {
		log.Fatal(err)
	}
	fmt.Println("invoices:", buyers)
	// Output:
	// ada: <nil>
	// bob: sold out
	// invoices: ada
}
