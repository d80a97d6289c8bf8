// Package contest measures Apps that write the same accounts, each in its own process and at a distance from the database.
package contest

import (
	"context"
	"time"

	"github.com/daybook-go/daybook/bench/contest/journal"
	"github.com/daybook-go/daybook/bench/ledger"
)

const (
	callers        = 32
	sharedAccounts = 14
	hotAccounts    = 16
	// near and far are round trips to the database.
	near = time.Millisecond
	far  = 10 * time.Millisecond
	// minKept is the share of a rate of the latest release that this tree must keep.
	minKept = 0.95
	// turns is how often each build runs in one round. Short turns cancel changes in the machine's speed.
	turns = 4
)

// Builds has the program clerk, built with this tree and with the latest release.
type Builds struct {
	Own, Released []string // the command lines
	Release       string   // the name of the release
	Profile       string   // the file for the CPU profile of one App of this tree, or empty
}

// Apps compares the rates of two and of four Apps with that of one, and with hand-written SQL.
func (b Builds) Apps(ctx context.Context, rig ledger.Rig) (results []ledger.Result, _ error) {
	work := journal.Workload{Shared: sharedAccounts, Callers: callers, Duration: rig.Slot}
	setups := []setup{
		{name: "one App", program: b.Own, apps: 1, roundTrip: near},
		{name: "two Apps", program: b.Own, apps: 2, roundTrip: near, profile: b.Profile},
		{name: "four Apps", program: b.Own, apps: 4, roundTrip: near},
		{name: "pgx", roundTrip: near},
	}
	err := withSites(ctx, rig, work, setups, func(sites []*site) error {
		var sides []ledger.Side
		for _, s := range sites {
			sides = append(sides, ledger.Side{Name: s.name, Measure: func() (float64, error) { return s.rate(work) }})
		}
		rates, err := rig.Compare("entries/s", sides...)
		if err != nil {
			return err
		}
		results = []ledger.Result{
			{Name: "entry rate on shared accounts, two Apps", Against: "one App", Bound: 0.4, Rounds: ratios(rates[1], rates[0])},
			{Name: "entry rate on shared accounts, four Apps", Against: "one App", Bound: 0.25, Rounds: ratios(rates[2], rates[0])},
			{Name: "entry rate on shared accounts, two Apps ÷ pgx", Against: "hand-written pgx that locks its rows in order", Rounds: ratios(rates[1], rates[3])},
		}
		return nil
	})
	return results, err
}

// Slowest times the slowest command of two distant Apps at a low rate, in seconds.
func (b Builds) Slowest(ctx context.Context, rig ledger.Rig) (results []ledger.Result, _ error) {
	work := journal.Workload{Shared: sharedAccounts, PerSecond: 30, Duration: 5 * rig.Slot}
	setups := []setup{{name: "two Apps", program: b.Own, apps: 2, roundTrip: far, profile: b.Profile}}
	err := withSites(ctx, rig, work, setups, func(sites []*site) error {
		times, err := rig.Compare("slowest command in s", ledger.Side{Name: sites[0].name, Measure: func() (float64, error) {
			sent, err := sites[0].round(work)
			return sent.Slowest.Seconds(), err
		}})
		if err != nil {
			return err
		}
		results = []ledger.Result{{Name: "slowest command of two Apps at 30 a second, 10 ms away", Bound: 2, AtMost: true, Rounds: times[0]}}
		return nil
	})
	return results, err
}

// Independent compares two Apps with two of the latest release, on hot accounts that no entry uses together.
func (b Builds) Independent(ctx context.Context, rig ledger.Rig) ([]ledger.Result, error) {
	return b.keptRate(ctx, rig, "entry rate on 16 independent hot accounts, two Apps", 2, journal.Workload{Shared: hotAccounts, Independent: true})
}

// Alone compares one App with one of the latest release.
func (b Builds) Alone(ctx context.Context, rig ledger.Rig) ([]ledger.Result, error) {
	return b.keptRate(ctx, rig, "entry rate on shared accounts, one App", 1, journal.Workload{Shared: sharedAccounts})
}

func (b Builds) keptRate(ctx context.Context, rig ledger.Rig, name string, apps int, work journal.Workload) (results []ledger.Result, _ error) {
	work.Callers = callers
	work.Duration = rig.Slot / 2
	setups := []setup{
		{name: "Daybook", program: b.Own, apps: apps, roundTrip: near, profile: b.Profile},
		{name: b.Release, program: b.Released, apps: apps, roundTrip: near},
	}
	err := withSites(ctx, rig, work, setups, func(sites []*site) error {
		percents, err := rig.Compare("entries/s", ledger.Side{Name: "Daybook in % of the release", Measure: func() (float64, error) {
			var sums [2]float64
			for turn := range turns {
				for _, side := range []int{turn % 2, 1 - turn%2} {
					rate, err := sites[side].rate(work)
					if err != nil {
						return 0, err
					}
					sums[side] += rate
				}
			}
			return 100 * sums[0] / sums[1], nil
		}})
		if err != nil {
			return err
		}
		result := ledger.Result{Name: name, Against: "release " + b.Release, Bound: minKept}
		for _, percent := range percents[0] {
			result.Rounds = append(result.Rounds, percent/100)
		}
		results = append(results, result)
		return nil
	})
	return results, err
}

// ratios divides round by round.
func ratios(values, baseline []float64) []float64 {
	list := make([]float64, len(values))
	for round := range values {
		list[round] = values[round] / baseline[round]
	}
	return list
}
