package main

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/daybook-go/daybook/bench/ledger"
	"github.com/daybook-go/daybook/bench/shipped"
	"github.com/daybook-go/daybook/internal/checks/release"
)

// shippedLedger compares the reference ledger of this tree with that of the latest release, over HTTP.
func shippedLedger(ctx context.Context, rig ledger.Rig) (_ []ledger.Result, err error) {
	temp, err := os.MkdirTemp("", "daybook-shipped-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(temp)
	source := filepath.Join(temp, "source")
	if err := release.Extract(ctx, "..", release.Commit, source); err != nil {
		return nil, err
	}
	own, err := startShipped(ctx, rig, "..", filepath.Join(temp, "own"))
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, own.Stop()) }()
	released, err := startShipped(ctx, rig, source, filepath.Join(temp, "released"))
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, released.Stop()) }()

	ratios := func(title string, measure func(*shipped.Service, context.Context, time.Duration) (float64, error)) ([]float64, error) {
		sides := []side{
			{"Daybook", func() (float64, error) { return measure(own, ctx, rig.Slot) }},
			{release.Version, func() (float64, error) { return measure(released, ctx, rig.Slot) }},
		}
		for _, s := range sides {
			if _, err := s.measure(); err != nil {
				return nil, fmt.Errorf("warm up %s: %w", s.name, err)
			}
		}
		values, err := compare(title, sides...)
		if err != nil {
			return nil, err
		}
		return divide(values[0], values[1]), nil
	}
	rates, err := ratios("transfers/s", (*shipped.Service).Rate)
	if err != nil {
		return nil, err
	}
	times, err := ratios("median ms", (*shipped.Service).Lone)
	against := "release " + release.Version
	return []ledger.Result{
		{Name: fmt.Sprintf("transfer rate of the reference ledger over HTTP, %d callers", shipped.Callers), Against: against, Bound: minKeptRate, Rounds: rates},
		{Name: "time of a lone transfer and its read over HTTP", Against: against, Bound: maxSlowdown, AtMost: true, Rounds: times},
	}, err
}

// startShipped builds the reference ledger of a source tree, and starts it on a new database.
func startShipped(ctx context.Context, rig ledger.Rig, tree, binary string) (*shipped.Service, error) {
	build := exec.CommandContext(ctx, "go", "build", "-C", tree, "-trimpath", "-buildvcs=false", "-o", binary, "./examples/ledger")
	if out, err := build.CombinedOutput(); err != nil {
		return nil, fmt.Errorf("build the ledger in %s: %w: %s", tree, err, out)
	}
	pool, err := rig.Database()
	if err != nil {
		return nil, err
	}
	database, err := url.Parse(pool.Config().ConnString())
	if err != nil {
		return nil, err
	}
	database.Path = pool.Config().ConnConfig.Database
	return shipped.Start(ctx, binary, database.String())
}
