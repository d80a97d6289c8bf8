package main

import (
	"context"

	"github.com/daybook-go/daybook/bench/service"
)

// wholeServiceFigures also reports the absolute rate, on which the plan of the scaling guide rests.
func wholeServiceFigures(ctx context.Context, e *env) ([]figure, error) {
	rates, baseline, err := service.Whole.Measure(ctx, e.pool, compareService)
	if err != nil {
		return nil, err
	}
	return []figure{
		newFigure("service", "command rate, a whole service", "", "a default App", 0.22, true, divide(rates, baseline)),
		newFigure("service", "commands a second, a whole service", "", "", 0, true, rates),
	}, nil
}

// serviceFigure measures the cost of one feature.
func serviceFigure(entry service.Entry, name string, bound float64) func(context.Context, *env) ([]figure, error) {
	return func(ctx context.Context, e *env) ([]figure, error) {
		rates, baseline, err := entry.Measure(ctx, e.pool, compareService)
		if err != nil {
			return nil, err
		}
		return []figure{newFigure("service", name, "", "a default App", bound, true, divide(rates, baseline))}, nil
	}
}

func compareService(own, baseline service.Side) (rates, baselineRates []float64, err error) {
	values, err := compare("commands/s", side{own.Name, own.Rate}, side{baseline.Name, baseline.Rate})
	if err != nil {
		return nil, nil, err
	}
	return values[0], values[1], nil
}
