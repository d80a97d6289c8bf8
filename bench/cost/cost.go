// Package cost measures what the service of package service costs its database at ordinary rates, where little is
// batched, and how long its results take to appear.
package cost

import (
	"context"
	"fmt"
	"time"

	"github.com/daybook-go/daybook/bench/service"
)

// Rig is what a measurement needs from the benchmark program.
type Rig struct {
	Own, Released string // the builds of the program shopd
	Release       string // the name of the release
	Rounds        int
}

func (r Rig) own(l layout) *deployment { return &deployment{name: "Daybook", binary: r.Own, layout: l} }

func (r Rig) released(l layout) *deployment {
	return &deployment{name: "release " + r.Release, binary: r.Released, layout: l}
}

// Result is a figure. Bound is its highest acceptable value unless AtLeast is set, and 0 if there is no target.
type Result struct {
	Name, Unit, Against string
	Bound               float64
	AtLeast             bool
	Rounds              []float64
}

// alternate runs the deployments, and measures each once per round. It returns the values by deployment and round.
func alternate[T any](ctx context.Context, rounds int, measure func(*deployment) (T, error), sides ...*deployment) ([][]T, error) {
	values := make([][]T, len(sides))
	return values, run(ctx, sides, func() error {
		for round := range rounds {
			for turn := range sides {
				i := (round + turn) % len(sides)
				value, err := measure(sides[i])
				if err != nil {
					return err
				}
				fmt.Printf("  %s: %v\n", sides[i].name, value)
				values[i] = append(values[i], value)
			}
		}
		return nil
	})
}

func each[T any](rounds []T, value func(T) float64) (list []float64) {
	for _, round := range rounds {
		list = append(list, value(round))
	}
	return list
}

func ratios[T any](own, baseline []T, value func(T) float64) []float64 {
	list := each(own, value)
	for i := range list {
		list[i] /= value(baseline[i])
	}
	return list
}

// Case is a deployment under a load, with its bounds per command.
type Case struct {
	name    string
	variant service.Variant
	layout  layout
	pace    pace
	bounds  usage
}

var (
	fifty  = pace{rate: 50, duration: 6 * time.Second}
	twenty = pace{rate: 20, duration: 5 * time.Second}
	ten    = pace{rate: 10, duration: 8 * time.Second}
)

// The cases of the group.
var (
	Fifty      = Case{name: "50 a second", pace: fifty, bounds: usage{statements: 21, commits: 4.2}}
	FiftyInTwo = Case{name: "50 a second, two processes", layout: twoProcesses, pace: fifty, bounds: usage{statements: 30, commits: 4.2}}
	Ten        = Case{name: "10 a second", pace: ten, bounds: usage{statements: 30, commits: 6.8}}
	TenInTwo   = Case{name: "10 a second, two processes", layout: twoProcesses, pace: ten, bounds: usage{statements: 45, commits: 6.8}}
	FortyViews = Case{name: "40 matching views", variant: service.FortyViews, pace: twenty, bounds: usage{commits: 13}}
	OneOfForty = Case{name: "1 matching view of 40", variant: service.OneOfForty, pace: twenty, bounds: usage{walKB: 2.6}}
)

// maxGrowth bounds a latency or the heap, divided by the release's.
const maxGrowth = 1.1

// maxSecondProcess bounds the database time with two processes, divided by that with one.
const maxSecondProcess = 1.3

// Measure returns the usage per command. It compares two processes with one.
func (c Case) Measure(ctx context.Context, rig Rig) ([]Result, error) {
	var baselines []*deployment
	if c.layout == twoProcesses {
		baselines = append(baselines, &deployment{name: "one process", binary: rig.Own})
	}
	trials, err := c.try(ctx, rig, baselines...)
	if err != nil {
		return nil, err
	}
	results := c.results(trials[0])
	for i, d := range baselines {
		results = append(results, Result{
			Name: "database time ÷ one process, " + c.name, Against: d.name, Bound: maxSecondProcess,
			Rounds: ratios(trials[0], trials[i+1], processorTime),
		})
	}
	return results, nil
}

// Compare is like Measure, and also compares with hand-written pgx and with the release.
func (c Case) Compare(ctx context.Context, rig Rig) ([]Result, error) {
	byHand := &deployment{name: "hand-written pgx", binary: rig.Own, variant: service.ByHand}
	released := rig.released(c.layout)
	trials, err := c.try(ctx, rig, byHand, released)
	if err != nil {
		return nil, err
	}
	own, ofHand, ofRelease := trials[0], trials[1], trials[2]
	kept := func(name string, bound float64, value func(trial) float64) Result {
		return Result{Name: name, Against: released.name, Bound: bound, Rounds: ratios(own, ofRelease, value)}
	}
	read := func(t trial) float64 { return t.readMS }
	results := append(c.results(own), Case{name: "by hand"}.results(ofHand)...)
	return append(results,
		Result{Name: "database time ÷ pgx, " + c.name, Against: byHand.name, Bound: 4, Rounds: ratios(own, ofHand, processorTime)},
		Result{Name: "time of a command and its token read ÷ pgx", Against: byHand.name, Rounds: ratios(own, ofHand, read)},
		kept("time of a command and its token read", maxGrowth, read),
		kept("latency of a saga", maxGrowth, func(t trial) float64 { return t.sagaMS }),
		kept("latency of a published message", maxGrowth, func(t trial) float64 { return t.publishedMS }),
		kept("live heap", maxGrowth, func(t trial) float64 { return t.heapMiB }),
	), nil
}

// try returns the trials of this tree, followed by those of the baselines. It prints the profile of the last round.
func (c Case) try(ctx context.Context, rig Rig, baselines ...*deployment) ([][]trial, error) {
	own := rig.own(c.layout)
	own.variant = c.variant
	measure := func(d *deployment) (trial, error) { return d.try(ctx, c.pace) }
	trials, err := alternate(ctx, rig.Rounds, measure, append([]*deployment{own}, baselines...)...)
	if err == nil {
		trials[0][rig.Rounds-1].printProfile(40)
	}
	return trials, err
}

func processorTime(t trial) float64 { return t.processorMS }

func (c Case) results(trials []trial) []Result {
	result := func(name, unit string, value func(trial) float64) Result {
		return Result{Name: name + " per command, " + c.name, Unit: unit, Bound: value(trial{usage: c.bounds}), Rounds: each(trials, value)}
	}
	return []Result{
		result("database time", " ms", processorTime),
		result("statements", "", func(t trial) float64 { return t.statements }),
		result("commits", "", func(t trial) float64 { return t.commits }),
		result("WAL", " kB", func(t trial) float64 { return t.walKB }),
	}
}

// KeptRate compares the rate of the saturated service with the release's.
func KeptRate(ctx context.Context, rig Rig) ([]Result, error) {
	// Short turns cancel changes in the machine's speed.
	const turns, commands = 4, 3000
	sides := []*deployment{rig.own(oneProcess), rig.released(oneProcess)}
	result := Result{Name: "command rate, a whole service", Against: sides[1].name, Bound: 1, AtLeast: true}
	err := run(ctx, sides, func() error {
		for range rig.Rounds {
			var rates [2]float64
			for turn := range 2 * turns {
				i := (turn + 1) / 2 % 2 // 0, 1, 1, 0, 0, …
				rate, err := sides[i].saturate(commands)
				if err != nil {
					return err
				}
				rates[i] += rate / turns
			}
			fmt.Printf("  commands/s: Daybook %.0f, the release %.0f\n", rates[0], rates[1])
			result.Rounds = append(result.Rounds, rates[0]/rates[1])
		}
		return nil
	})
	return []Result{result}, err
}
