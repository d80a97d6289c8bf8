package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/dbos-inc/dbos-transact-golang/dbos"

	"github.com/daybook-go/daybook/saga"
)

// splitOrder is the state of a saga with one child for each seller.
type splitOrder struct{ Parts map[string]order }

func (s splitOrder) sellers() []string { return slices.Sorted(maps.Keys(s.Parts)) }

// ofSeller returns the part of the order that one seller fulfils. Its steps write rows of their own.
func (o order) ofSeller(seller int) order {
	o.Seller = seller
	return o
}

// splitBySeller returns a process that runs the steps of p for each of a number of sellers.
func splitBySeller(p saga.Process[order], sellers int) saga.Process[splitOrder] {
	begin := func(e saga.Event[orderPlaced]) splitOrder {
		s := splitOrder{Parts: map[string]order{}}
		for seller := range sellers {
			s.Parts[strconv.Itoa(seller)] = e.Payload.Order.ofSeller(seller)
		}
		return s
	}
	parts := func(s *splitOrder) *map[string]order { return &s.Parts }
	return saga.Process[splitOrder]{
		Name: p.Name, Version: p.Version, Events: p.Events, Start: saga.StartOn(begin),
		Steps: []saga.Step[splitOrder]{{Name: "seller", Each: splitOrder.sellers, Do: saga.Child(parts, p.Steps)}},
	}
}

// splitBySeller starts a child workflow for each seller, and waits for all of them.
func (w *dbosWorkflows) splitBySeller(ctx dbos.Context, o order) (order, error) {
	var children []dbos.WorkflowHandle[order]
	for seller := range w.setup.sellers {
		child, err := dbos.RunWorkflow(ctx, w.threeSteps, o.ofSeller(seller))
		if err != nil {
			return o, err
		}
		children = append(children, child)
	}
	for _, child := range children {
		if _, err := child.GetResult(); err != nil {
			return o, err
		}
	}
	return o, nil
}

// storedPerOrderSQL selects the bytes of the rows of sagas, for each order.
const storedPerOrderSQL = `
SELECT ((SELECT sum(pg_column_size(s.*)) FROM %[1]s.sagas s) + (SELECT sum(pg_column_size(c.*)) FROM %[1]s.saga_commands c) +
        (SELECT sum(pg_column_size(h.*)) FROM %[1]s.saga_history h))::float8 / (SELECT count(*) FROM %[1]s.sagas)`

// childGrowthFigures compares an order of 50 children with one of 5.
func childGrowthFigures(ctx context.Context, e *env) ([]figure, error) {
	const against, ordersPerRound = "5 children", 20
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()
	var engines []*orderEngine
	var times, sizes []side
	for _, sellers := range []int{50, 5} {
		name, schema := fmt.Sprint(sellers, " children"), fmt.Sprint("children_", sellers)
		engine, err := daybookOrders(ctx, e.pool, schema, orderSetup{steps: functionSteps, sellers: sellers})
		if err != nil {
			return nil, err
		}
		defer engine.stop()
		if _, err := engine.medianLatency(ctx, ordersPerRound, 0); err != nil { // warms connections and plans
			return nil, err
		}
		engines = append(engines, engine)
		times = append(times, side{name, func() (float64, error) { return engine.medianLatency(ctx, ordersPerRound, 0) }})
		sizes = append(sizes, side{name, func() (bytes float64, err error) {
			err = e.pool.QueryRow(ctx, fmt.Sprintf(storedPerOrderSQL, schema)).Scan(&bytes)
			return bytes, err
		}})
	}
	ms, err := compare("ms per order", times...)
	if err != nil {
		return nil, err
	}
	bytes, err := compare("bytes per order", sizes...)
	if err != nil {
		return nil, err
	}
	return []figure{
		newFigure("children", "time of an order of 50 children", "×", against, 15, false, divide(ms[0], ms[1])),
		newFigure("children", "stored bytes of an order of 50 children", "×", against, 15, false, divide(bytes[0], bytes[1])),
	}, errors.Join(engines[0].verify(ctx, e.pool), engines[1].verify(ctx, e.pool))
}
