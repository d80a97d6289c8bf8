package main

import (
	"context"

	"github.com/daybook-go/daybook/bench/boundary"
)

// boundaryFigures measures an entry of the group boundary.
func boundaryFigures(entry boundary.Entry) func(context.Context, *env) ([]figure, error) {
	return func(ctx context.Context, e *env) (figures []figure, _ error) {
		ratios, err := entry.Measure(ctx, e.pool, *quick, func(sides []boundary.Side) ([][]float64, error) {
			var all []side
			for _, s := range sides {
				all = append(all, side{s.Name, s.Rate})
			}
			return compare("calls/s", all...)
		})
		for _, r := range ratios {
			figures = append(figures, newFigure("boundary", r.Name, "", r.Against, r.Bound, !r.AtMost, divide(r.Values, r.Baseline)))
		}
		return figures, err
	}
}
