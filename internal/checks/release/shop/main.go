// Command shop is the App of the upgrade test, which builds it against each release since c481233 and the working
// tree. It may use only the API of c481233. DAYBOOK_DATABASE_URL names its database, and DAYBOOK_KEYSET_FILE its keys.
//
//	shop seed     store events in their first form
//	shop migrate  install or upgrade the schema
//	shop begin    leave two rebuilds, an open window and running sagas, and forget a customer
//	shop finish   finish that work, and print the results
//	shop open     open the store, without migrating
//	shop run      start the workers and stop them, without migrating
//	shop work     run the workers until standard input ends
//	shop forget   forget a customer without running workers, and print what is left of the first order
package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/admin"
)

type shop struct {
	pool   *pgxpool.Pool
	app    *daybook.App
	orders *aggregate.Repository[order, any]
	ops    *admin.Projections
}

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
	defer cancel()
	pool := must(pgxpool.New(ctx, os.Getenv("DAYBOOK_DATABASE_URL")))
	defer pool.Close()
	s := shop{pool: pool, app: daybook.New(pool, daybook.Config{Accept: []string{"erasure-unchecked:revenue"}}), ops: admin.New(pool, "")}
	defer s.app.Close()
	if os.Args[1] == "seed" {
		s.seed(ctx)
		return
	}
	s.orders = register(s.app)
	switch os.Args[1] {
	case "open":
		must(s.app.Open(ctx))
	case "run":
		check(s.app.Run(ctx, s.app.WaitIdle))
	case "work":
		check(s.app.Run(ctx, func(context.Context) error {
			_, err := io.Copy(io.Discard, os.Stdin)
			return err
		}))
	case "forget":
		complete := must(s.app.Forget(ctx, "ann", "test", "during the upgrade")).Complete()
		fmt.Println(complete, must(s.orders.Load(ctx, "1")).State.Email, s.queryText(ctx, "array_agg(email ORDER BY key) FROM readmodels.copies"))
	case "migrate":
		check(s.app.Migrate(ctx))
	case "begin":
		check(s.app.Migrate(ctx))
		check(s.app.Run(ctx, s.begin))
		check(s.ops.Rebuild(ctx, "copies")) // the workers have stopped, so the rebuild stays pending
	case "finish":
		check(s.app.Migrate(ctx))
		check(s.app.Run(ctx, s.finish))
	}
}

func (s shop) seed(ctx context.Context) {
	first := eventstore.NewCatalog(eventstore.TypeOf[placedV1]("order.placed"))
	orders := daybook.Aggregate(s.app, aggregate.Define("order", func(n int, _ placedV1) int { return n + 1 }, first))
	check(s.app.Migrate(ctx))
	must(s.pool.Exec(ctx, "CREATE TABLE public.fired (cents bigint)"))
	for i, customer := range []string{"ann", "bob"} {
		must(orders.Handle(ctx, fmt.Sprint(i+1), func(int) ([]placedV1, error) {
			return []placedV1{{customer, customer + "@example.com", int64(i + 1), i + 1}}, nil
		}))
	}
}

func (s shop) begin(ctx context.Context) error {
	check(s.app.WaitIdle(ctx))
	must(s.app.Forget(ctx, "bob", "test", "before the upgrade"))
	s.await(ctx, "count(*) = 2 FROM readmodels.orders_v2")
	check(s.ops.Pause(ctx, "orders", 2))
	s.await(ctx, "bool_and(state = 'paused') FROM daybook.consumers WHERE consumer = 'orders' AND version = 2")
	s.place(ctx, "3", "cat", 400, 8) // ends the first window
	s.await(ctx, "count(*) = 1 FROM public.fired")
	s.await(ctx, "sum(payments) = 3 FROM readmodels.orders")
	s.await(ctx, "count(*) = 3 FROM daybook.sagas WHERE ended_at IS NULL")
	return nil
}

func (s shop) finish(ctx context.Context) error {
	check(s.ops.Resume(ctx, "orders", 2))
	s.place(ctx, "4", "dan", 800, 9)
	s.place(ctx, "5", "eve", 1600, 15) // ends the second window
	check(s.app.WaitIdle(ctx))
	var token eventstore.Token
	for id := range 5 {
		token = must(s.app.Send(ctx, fmt.Sprint(id+1), ship{})).Token
	}
	check(s.ops.Switch(ctx, "orders", 2))
	check(s.ops.Wait(ctx, "orders", nil))
	check(s.ops.Wait(ctx, "copies", nil))
	fmt.Println("still forgotten:", must(s.app.Forget(ctx, "bob", "test", "again")).Complete())
	fmt.Println("forgotten:", must(s.app.Forget(ctx, "ann", "test", "after the upgrade")).Complete())
	check(s.app.WaitIdle(ctx))

	atToken := []projection.ReadOption{projection.AtLeast(token), projection.Within(time.Minute)}
	for id := range 5 {
		id := fmt.Sprint(id + 1)
		loaded := must(s.orders.Load(ctx, id)).State
		fmt.Println(id, loaded,
			loaded == must(orderView("orders", 2).Get(ctx, s.pool, id, atToken...)),
			loaded == must(orderView("copies", 1).Get(ctx, s.pool, id, atToken...)))
	}
	for row, err := range revenue.Range(ctx, s.pool, "all", time.Time{}, time.Time{}, atToken...) {
		check(err)
		fmt.Println(row.Start.UTC().Format(time.DateOnly), row.Value)
	}
	fmt.Println("fired:", s.queryText(ctx, "array_agg(cents ORDER BY cents) FROM public.fired"))
	fmt.Println("sagas:", s.queryText(ctx, "count(ended_at) || ' of ' || count(*) FROM daybook.sagas"))
	fmt.Println("active:", s.queryText(ctx, "version FROM daybook.projection_versions WHERE consumer = 'orders' AND role = 'active'"))
	fmt.Println("segments:", s.queryText(ctx, "count(*) FROM daybook.segments WHERE consumer = 'orders' AND version = 2"))
	return nil
}

func (s shop) place(ctx context.Context, id, customer string, cents int64, day int) {
	must(s.orders.Handle(ctx, id, func(order) ([]any, error) {
		return []any{placed{customer, customer + "@example.com", cents, day}}, nil
	}))
}

// queryText runs "SELECT " + query and returns its only value as text.
func (s shop) queryText(ctx context.Context, query string) (value string) {
	if err := s.pool.QueryRow(ctx, "SELECT coalesce((SELECT "+query+")::text, '')").Scan(&value); err != nil {
		panic(fmt.Errorf("%s: %w", query, err))
	}
	return value
}

// await polls until an SQL condition is true. It panics when ctx ends.
func (s shop) await(ctx context.Context, condition string) {
	for poll := time.Tick(20 * time.Millisecond); s.queryText(ctx, condition) != "true"; {
		<-poll
	}
}

// check panics, so that the test's output shows the failing line.
func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}
