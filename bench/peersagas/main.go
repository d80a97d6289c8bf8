// Command peersagas runs orders through one of the sagas of the group peers, which its argument names: local, function,
// transfers, basket or children. It is also built with the latest release, so it may use only that release's public API.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/bench/ledger/transaction"
	"github.com/daybook-go/daybook/bench/sagaturns"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/saga"
)

const (
	orderSteps    = 3
	sellers       = 3
	basketLines   = 5
	catalogSize   = 10_000
	functionConns = 16
)

type (
	placed    struct{}
	cancelled struct{}
	worked    struct{}
	work      struct{}
	transfer  struct{ From, To string }
)

var (
	orderEvents = eventstore.NewCatalog(eventstore.TypeOf[placed]("order.placed"), eventstore.TypeOf[cancelled]("order.cancelled"))
	workEvents  = eventstore.NewCatalog(eventstore.TypeOf[worked]("work.done"))
	allEvents   = eventstore.Join(orderEvents, workEvents)
)

// order is the state of a saga, or of a child.
type order struct {
	ID   string
	Step int
}

// lines returns the same basket for an order in each build.
func (o order) lines() (skus []string) {
	number, _ := strconv.ParseUint(o.ID, 10, 64) // sagaturns numbers the orders
	for random := rand.New(rand.NewPCG(number, 0)); len(skus) < basketLines; {
		if sku := strconv.Itoa(random.IntN(catalogSize)); !slices.Contains(skus, sku) {
			skus = append(skus, sku)
		}
	}
	return skus
}

func (o order) advance() order {
	o.Step++
	return o
}

func onWorked() []saga.Answer[order] {
	return []saga.Answer[order]{saga.On(func(o order, _ saga.Event[worked]) order { return o.advance() })}
}

// localStep lets an aggregate append an event.
func localStep() saga.Step[order] {
	send := saga.Send(func(o order) (string, work) { return o.ID, work{} })
	return saga.Step[order]{Do: send, Undo: send, Succeeded: onWorked(), Deadline: time.Hour}
}

// transferStep lets two aggregates append an event each.
func transferStep() saga.Step[order] {
	send := saga.Send(func(o order) (string, transfer) { return o.ID, transfer{From: o.ID, To: o.ID + "-payee"} })
	return saga.Step[order]{Do: send, Undo: send, Deadline: time.Hour}
}

// functionStep inserts a row into table.
func functionStep(pool *pgxpool.Pool, table string) saga.Step[order] {
	write := func(ctx context.Context, o order, _ saga.Invocation) (int, error) {
		_, err := pool.Exec(ctx, "INSERT INTO "+table+" VALUES ($1, $2) ON CONFLICT DO NOTHING", o.ID, o.Step)
		return o.Step, err
	}
	advance := func(o order, _ int) order { return o.advance() }
	return saga.Step[order]{Do: saga.Call(write, advance), Undo: saga.Call(write, nil), Deadline: time.Hour}
}

func repeat(step saga.Step[order]) (steps []saga.Step[order]) {
	for n := range orderSteps {
		step.Name = fmt.Sprint("step-", n)
		steps = append(steps, step)
	}
	return steps
}

func define(kind string, function saga.Step[order]) (saga.Definition, error) {
	p := saga.Process[order]{
		Name: "order", Version: 1, Events: allEvents, Start: saga.StartOn(func(e saga.Event[placed]) order { return order{ID: e.Stream.ID} }),
	}
	switch kind {
	case "local":
		p.Steps = repeat(localStep())
	case "transfers":
		p.Steps = repeat(transferStep())
	case "function":
		p.Steps = repeat(function)
	case "basket":
		reserve := saga.SendEach(func(_ order, sku string) (string, work) { return sku, work{} })
		function.Name = "charge"
		p.Steps = []saga.Step[order]{{Name: "reserve", Each: order.lines, Do: reserve, Undo: reserve, Succeeded: onWorked(), Deadline: time.Hour}, function}
		byOrder := saga.KeyOf(func(e saga.Event[cancelled]) string { return e.Stream.ID })
		p.CancelOn = []saga.Answer[order]{saga.OnKey(byOrder, func(o order, _ saga.Event[cancelled]) order { return o })}
	case "children":
		return splitBySeller(repeat(function)), nil
	default:
		return nil, fmt.Errorf("peersagas: the saga is %q: use local, transfers, function, basket or children", kind)
	}
	return saga.Define(p), nil
}

// splitOrder is the state of a saga with a child for each seller.
type splitOrder struct{ Parts map[string]order }

func splitBySeller(steps []saga.Step[order]) saga.Definition {
	begin := func(e saga.Event[placed]) splitOrder {
		s := splitOrder{Parts: map[string]order{}}
		for seller := range sellers {
			s.Parts[strconv.Itoa(seller)] = order{ID: fmt.Sprint(e.Stream.ID, "-", seller)}
		}
		return s
	}
	each := func(s splitOrder) []string { return slices.Sorted(maps.Keys(s.Parts)) }
	parts := func(s *splitOrder) *map[string]order { return &s.Parts }
	return saga.Define(saga.Process[splitOrder]{
		Name: "order", Version: 1, Events: allEvents, Start: saga.StartOn(begin),
		Steps: []saga.Step[splitOrder]{{Name: "seller", Each: each, Do: saga.Child(parts, steps)}},
	})
}

func serve(ctx context.Context, kind string) error {
	cfg, err := pgxpool.ParseConfig(os.Getenv("DATABASE_URL"))
	if err != nil {
		return err
	}
	cfg.MaxConns = functionConns
	pool, err := pgxpool.NewWithConfig(ctx, cfg)
	if err != nil {
		return err
	}
	defer pool.Close()
	table := os.Getenv("SCHEMA") + "_steps"
	if _, err := pool.Exec(ctx, "CREATE TABLE "+table+" (id text, step int, PRIMARY KEY (id, step))"); err != nil {
		return err
	}
	definition, err := define(kind, functionStep(pool, table))
	if err != nil {
		return err
	}
	return sagaturns.Serve(ctx, func(app *daybook.App) {
		orders := daybook.Aggregate(app, aggregate.Define("order", func(n int, _ any) int { return n + 1 }, orderEvents))
		targets := daybook.Aggregate(app, aggregate.Define("work", func(n int, _ worked) int { return n + 1 }, workEvents))
		daybook.Command(app, "order.place", orders, func(sagaturns.Place, int) ([]any, error) { return []any{placed{}}, nil })
		daybook.Command(app, "work.do", targets, func(work, int) ([]worked, error) { return []worked{{}}, nil })
		transaction.Register(app, "work.transfer", func(w *aggregate.Work, c transfer) error {
			one := func(int) ([]worked, error) { return []worked{{}}, nil }
			return errors.Join(targets.In(w, c.From).Decide(one), targets.In(w, c.To).Decide(one))
		})
		app.Sagas(definition)
	})
}

func main() {
	flag.Parse()
	if err := serve(context.Background(), flag.Arg(0)); err != nil {
		log.Fatal(err)
	}
}
