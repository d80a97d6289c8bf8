// Package service measures an App that uses many features together, and the features that cost it most.
//
// The program in the directory shopd links this package with the latest release, so it may use only that release's API.
package service

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
)

// Side is one contestant. Rate runs a round, and returns its commands per second.
type Side struct {
	Name string
	Rate func() (float64, error)
}

// Compare measures two sides alternately, and returns the rates of each by round.
type Compare func(own, baseline Side) (rates, baselineRates []float64, err error)

// Entry compares an App that has some features with a default App.
type Entry struct {
	// Name names the App with the features.
	Name     string
	features features
	load     load
}

var (
	// Whole sends the mix to an App with all features.
	Whole = Entry{"whole service", features{tenants: 20, keys: true, personal: true, relay: true, workflows: true}, load{32, 12_000, (*requests).mix}}
	// SignUps sends only sign-ups, each of which needs a new encryption key.
	SignUps = Entry{"personal field", features{personal: true}, load{32, 12_000, (*requests).signUp}}
	// Relay sends the mix to an App that publishes its events.
	Relay = Entry{"relay", features{relay: true}, load{32, 12_000, (*requests).mix}}
	// LoneRelay is Relay with one caller, so that no commands share a commit.
	LoneRelay = Entry{"relay", features{relay: true}, load{1, 4000, (*requests).mix}}
)

// Measure runs the entry on the server of pool, after a round that warms up connections and plans.
func (e Entry) Measure(ctx context.Context, pool *pgxpool.Pool, compare Compare) (rates, baselineRates []float64, err error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Minute)
	defer cancel()
	own := newSite(e.features)
	baseline := newSite(features{})
	defer func() { err = errors.Join(err, own.close(), baseline.close()) }()
	if err := errors.Join(own.open(ctx, pool, "bench_service_own"), baseline.open(ctx, pool, "bench_service_default")); err != nil {
		return nil, nil, err
	}
	sides := []Side{
		{e.Name, func() (float64, error) { return own.rate(ctx, e.load) }},
		{"default App", func() (float64, error) { return baseline.rate(ctx, e.load) }},
	}
	for _, side := range sides {
		if _, err := side.Rate(); err != nil {
			return nil, nil, fmt.Errorf("%s: %w", side.Name, err)
		}
	}
	rates, baselineRates, err = compare(sides[0], sides[1])
	if err != nil {
		return nil, nil, err
	}
	perCommand := func(s *site) float64 { return float64(s.statements.Load()) / float64(s.totals().commands()) }
	fmt.Printf("  statements per command: %s %.1f, default App %.1f\n", e.Name, perCommand(own), perCommand(baseline))
	return rates, baselineRates, errors.Join(own.verify(ctx, own.totals()), baseline.verify(ctx, baseline.totals()))
}
