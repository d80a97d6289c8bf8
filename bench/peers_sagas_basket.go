package main

import (
	"errors"
	"math/rand/v2"
	"slices"
	"strconv"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/saga"
)

const (
	basketLines = 5
	catalogSize = 10_000
	stockLevel  = 1_000_000
)

type (
	reserveStock  struct{ Order uint64 }
	releaseStock  struct{ Order uint64 }
	stockReserved struct{ Order uint64 }
	stockReleased struct{ Order uint64 }
)

var stockEvents = eventstore.NewCatalog(eventstore.TypeOf[stockReserved]("stock.reserved"), eventstore.TypeOf[stockReleased]("stock.released"))

// skus returns the lines of the order's basket. They are the same on both engines.
func (o order) skus() (skus []string) {
	for random := rand.New(rand.NewPCG(o.Number, 0)); len(skus) < basketLines; {
		if sku := strconv.Itoa(random.IntN(catalogSize)); !slices.Contains(skus, sku) {
			skus = append(skus, sku)
		}
	}
	return skus
}

// checkout turns a process of function steps into one that reserves each line of a basket, and then runs the last
// function. Its orders can be cancelled, so every local step checks the log for a cancellation.
func checkout(app *daybook.App, p saga.Process[order]) saga.Process[order] {
	stock := daybook.Aggregate(app, aggregate.Define("stock", func(reserved int, e any) int {
		if _, released := e.(stockReleased); released {
			return reserved - 1
		}
		return reserved + 1
	}, stockEvents))
	daybook.Command(app, "stock.reserve", stock, func(c reserveStock, reserved int) ([]any, error) {
		if reserved >= stockLevel {
			return nil, errors.New("sold out")
		}
		return []any{stockReserved(c)}, nil
	})
	daybook.Command(app, "stock.release", stock, func(c releaseStock, _ int) ([]any, error) { return []any{stockReleased(c)}, nil })
	p.Start = saga.StartOn(func(e saga.Event[orderPlaced]) order {
		o := e.Payload.Order
		o.Step = orderSteps - 1
		return o
	})
	p.Steps = []saga.Step[order]{{
		Name: "reserve", Each: order.skus, Deadline: time.Hour,
		Do:        saga.SendEach(func(o order, sku string) (string, reserveStock) { return sku, reserveStock{o.Number} }),
		Undo:      saga.SendEach(func(o order, sku string) (string, releaseStock) { return sku, releaseStock{o.Number} }),
		Succeeded: []saga.Answer[order]{saga.On(func(o order, _ saga.Event[stockReserved]) order { return o })},
	}, p.Steps[orderSteps-1]}
	byOrder := saga.KeyOf(func(e saga.Event[orderCancelled]) string { return e.Stream.ID })
	p.CancelOn = []saga.Answer[order]{saga.OnKey(byOrder, func(o order, _ saga.Event[orderCancelled]) order { return o })}
	p.CancelRefused = saga.Send(func(o order) (string, order) { return o.id(), o })
	return p
}
