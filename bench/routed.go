package main

import (
	"context"
	"errors"
	"os"
	"time"

	"github.com/daybook-go/daybook/bench/child"
	"github.com/daybook-go/daybook/bench/ledger"
	"github.com/daybook-go/daybook/internal/checks/release"
)

// routedCommands compares the rate of commands through the HTTP middleware with that of the latest release.
func routedCommands(ctx context.Context, rig ledger.Rig) (_ []ledger.Result, err error) {
	temp, err := os.MkdirTemp("", "daybook-routed-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(temp)
	own, released, err := buildTwice(ctx, "./ledger/router", temp)
	if err != nil {
		return nil, err
	}
	var sides []side
	for _, build := range []struct{ name, program string }{{"Daybook", own}, {release.Version, released}} {
		pool, failure := rig.Database()
		if failure != nil {
			return nil, failure
		}
		process, failure := child.Start[time.Duration, float64](ctx, []string{build.program},
			"DAYBOOK_BENCH_SERVER="+pool.Config().ConnString(), "DAYBOOK_BENCH_DATABASE="+pool.Config().ConnConfig.Database)
		if failure != nil {
			return nil, failure
		}
		defer func() { err = errors.Join(err, process.Stop()) }()
		measure := func() (float64, error) { return process.Ask(rig.Slot) }
		if _, err := measure(); err != nil { // warms up
			return nil, err
		}
		sides = append(sides, side{build.name, measure})
	}
	rates, err := compare("commands/s", sides...)
	if err != nil {
		return nil, err
	}
	return []ledger.Result{{
		Name: "rate of commands through the middleware, 32 callers", Against: "release " + release.Version, Bound: 0.9, Rounds: divide(rates[0], rates[1]),
	}}, nil
}
