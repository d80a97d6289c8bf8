package daybook_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"strconv"
	"strings"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
)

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

	app := daybook.New(pool, daybook.Config{Strict: true})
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

type CouponRedeemed struct{ Coupon string }

var (
	CartEvents = eventstore.NewCatalog(eventstore.TypeOf[CouponRedeemed]("cart.coupon-redeemed",
		eventstore.Tagged("coupon", func(e CouponRedeemed) string { return e.Coupon })))
	CartType = aggregate.Define("cart", func(_ string, e CouponRedeemed) string { return e.Coupon }, CartEvents)

	// Redemptions counts the uses of one coupon in all carts.
	Redemptions = aggregate.NewBoundary("coupon", func(n int, _ CouponRedeemed) int { return n + 1 }, CartEvents)
)

// A boundary folds the events with one tag from any streams. If another such event is stored first, the unit of work
// runs again. Here a coupon can be redeemed twice.
func ExampleApp_Store_boundary() {
	ctx := context.Background()
	pool, drop := newDatabase() // in an application: pgxpool.New
	defer drop()

	app := daybook.New(pool, daybook.Config{Strict: true})
	defer app.Close()
	carts := daybook.Aggregate(app, CartType)
	if err := app.Migrate(ctx); err != nil {
		log.Fatal(err)
	}

	for _, cart := range []string{"ada", "bob", "eve"} {
		_, err := aggregate.Transact(ctx, app.Store(), func(w *aggregate.Work) error {
			if n, err := Redemptions.Read(w, "SPRING"); err != nil {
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

type (
	NumberTaken struct{ Number int }
	Billed      struct{ Number, Cents int }
)

var (
	// A counter's state is the last number that was taken.
	CounterType = aggregate.Define("counter", func(_ int, e NumberTaken) int { return e.Number },
		eventstore.NewCatalog(eventstore.TypeOf[NumberTaken]("counter.number-taken")))
	BillType = aggregate.Define("bill", func(_ Billed, e Billed) Billed { return e },
		eventstore.NewCatalog(eventstore.TypeOf[Billed]("bill.issued")))
)

type Bill struct{ Cents int }

// A counter and its invoice commit together, so neither a refusal nor a rollback leaves a gap in the numbers. The number
// is stored with the command's idempotency key, so a duplicate gets it again.
func ExampleApp_Store_invoiceNumbers() {
	ctx := context.Background()
	pool, drop := newDatabase() // in an application: pgxpool.New
	defer drop()

	app := daybook.New(pool, daybook.Config{Strict: true})
	defer app.Close()
	counters, bills := daybook.Aggregate(app, CounterType, aggregate.WithCache(1<<20)), daybook.Aggregate(app, BillType)

	// region invoice
	daybook.Handle(app, "order.bill", func(ctx context.Context, order string, c Bill) (bus.Reply, error) {
		receipt, err := aggregate.Transact(ctx, app.Store(), func(w *aggregate.Work) error {
			var number int
			err := counters.In(w, "invoices-2026").Decide(func(last int) ([]NumberTaken, error) {
				number = last + 1
				return []NumberTaken{{number}}, nil
			})
			if err != nil {
				return err
			}
			w.SetResult([]byte(strconv.Itoa(number)))
			return bills.In(w, order).Create(func(Billed) ([]Billed, error) {
				if c.Cents <= 0 {
					return nil, errors.New("nothing to bill")
				}
				return []Billed{{number, c.Cents}}, nil
			})
		})
		if err != nil {
			return bus.Reply{}, err
		}
		number, err := strconv.Atoi(string(receipt.Result)) // for a duplicate, the first number
		return bus.Reply{Result: number, Token: receipt.Token}, err
	})
	// endregion
	if err := app.Migrate(ctx); err != nil {
		log.Fatal(err)
	}

	bill := func(ctx context.Context, order string, cents int) {
		reply, err := app.Send(ctx, order, Bill{Cents: cents}, bus.WithKey("bill "+order))
		fmt.Printf("%s: %v, %v\n", order, reply.Result, err)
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
	// b: <nil>, nothing to bill
	// c: 2, <nil>
	// rollback: <nil>
	// d: 2, <nil>
	// a: 1, <nil>
}
