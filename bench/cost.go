package main

import (
	"context"
	"os"
	"time"

	"github.com/daybook-go/daybook/bench/cost"
	"github.com/daybook-go/daybook/internal/checks/release"
)

// costMeasure compares two builds of the program shopd.
type costMeasure func(context.Context, cost.Rig) ([]cost.Result, error)

// costFigures builds the program shopd with this tree and with the latest release, and runs a measurement of package cost.
func costFigures(group string, measure costMeasure) func(context.Context, *env) ([]figure, error) {
	return func(ctx context.Context, _ *env) (figures []figure, _ error) {
		temp, err := os.MkdirTemp("", "daybook-release-")
		if err != nil {
			return nil, err
		}
		defer os.RemoveAll(temp)
		own, released, err := buildTwice(ctx, "./service/shopd", temp)
		if err != nil {
			return nil, err
		}
		ctx, cancel := context.WithTimeout(ctx, 10*time.Minute)
		defer cancel()
		results, err := measure(ctx, cost.Rig{Own: own, Released: released, Release: release.Version, Rounds: rounds})
		for _, r := range results {
			figures = append(figures, newFigure(group, r.Name, r.Unit, r.Against, r.Bound, r.AtLeast || r.Bound == 0, r.Rounds))
		}
		return figures, err
	}
}
