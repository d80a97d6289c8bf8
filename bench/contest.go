package main

import (
	"context"
	"os"

	"github.com/daybook-go/daybook/bench/contest"
	"github.com/daybook-go/daybook/bench/ledger"
	"github.com/daybook-go/daybook/internal/checks/release"
)

// contestFigures builds the program clerk with this tree and with the latest release, and measures an entry of the group
// contest. unit is that of its figures.
func contestFigures(unit string, measure func(contest.Builds, context.Context, ledger.Rig) ([]ledger.Result, error)) func(context.Context, *env) ([]figure, error) {
	return func(ctx context.Context, e *env) ([]figure, error) {
		temp, err := os.MkdirTemp("", "daybook-contest-")
		if err != nil {
			return nil, err
		}
		defer os.RemoveAll(temp)
		own, released, err := buildTwice(ctx, "./contest/clerk", temp)
		if err != nil {
			return nil, err
		}
		builds := contest.Builds{Own: []string{own}, Released: []string{released}, Release: release.Version}
		if *cpuProfile != "" {
			builds.Profile = *cpuProfile + ".clerk"
		}
		figures, err := ledgerFigures("contest", func(ctx context.Context, rig ledger.Rig) ([]ledger.Result, error) {
			return measure(builds, ctx, rig)
		})(ctx, e)
		for i := range figures {
			figures[i].Unit = unit
		}
		return figures, err
	}
}
