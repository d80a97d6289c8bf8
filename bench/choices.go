package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/bench/ledger"
	"github.com/daybook-go/daybook/eventstore/postgres"
)

var (
	inlineView    = ledger.Choice{Name: "inline view", MinRate: 0.6, Inline: true}
	unrelatedView = ledger.Choice{Name: "inline view of other events", MinRate: 0.9, UnrelatedView: true}
	unexportedMap = ledger.Choice{Name: "unexported map in the state", MinRate: 0.85, UnexportedMap: true}
	declaredHook  = ledger.Choice{
		Name: "declared pool hook", MinRate: 0.85, PoolHook: true,
		Config: daybook.Config{Store: postgres.Config{PoolHookIgnoresCaller: true}},
	}
)

// sagaChoiceFigures compares the rates of sagas with local steps. The choices share the rounds of the default App.
func sagaChoiceFigures(ctx context.Context, e *env) (figures []figure, _ error) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()
	passOn := func(next bus.Handler) bus.Handler {
		return func(ctx context.Context, c *bus.Command) (bus.Reply, error) { return next(ctx, c) }
	}
	var engines []*orderEngine
	var sides []side
	for i, choice := range []struct {
		name  string
		setup orderSetup
	}{
		{"a default App", orderSetup{steps: localSteps}},
		{"declared middleware", orderSetup{steps: localSteps, observer: bus.Observing(passOn)}},
		{"inline view of other events", orderSetup{steps: localSteps, unrelatedView: true}},
	} {
		engine, err := daybookOrders(ctx, e.pool, fmt.Sprint("choice_", i), choice.setup)
		if err != nil {
			return nil, err
		}
		defer engine.stop()
		if _, err := engine.rate(ctx); err != nil { // warms connections and plans
			return nil, err
		}
		engines = append(engines, engine)
		sides = append(sides, engine.sides(ctx, choice.name, (*orderEngine).rate)...)
	}
	rates, err := compare("sagas/s", sides...)
	if err != nil {
		return nil, err
	}
	for i := 1; i < len(sides); i++ {
		figures = append(figures, newFigure("choices", "local sagas, "+sides[i].name, "", sides[0].name, 0.85, true, divide(rates[i], rates[0])))
	}
	for _, engine := range engines {
		err = errors.Join(err, engine.verify(ctx, e.pool))
	}
	return figures, err
}
