package cost

import (
	"context"
	"fmt"
	"time"

	"github.com/daybook-go/daybook/bench/service"
)

// Age is [Lag] at 20 commands a second, which two and then four processes share. At that rate a view finds the commits of
// its own process in memory, and must still query those of the others.
func Age(ctx context.Context, rig Rig) (results []Result, _ error) {
	d := rig.own(twoProcesses)
	measure := func(processes string) error {
		result := Result{Name: "p99 lag of a view that nobody waits for, " + processes, Unit: " ms", Bound: maxDelayMS}
		for range rig.Rounds {
			latencies, err := d.play(pace{rate: 20, duration: 3 * time.Second, reader: service.Nobody})
			if err != nil {
				return err
			}
			fmt.Printf("  %s: %v\n", processes, delays(latencies.Seen))
			result.Rounds = append(result.Rounds, delays(latencies.Seen).p99())
		}
		results = append(results, result)
		return nil
	}
	err := run(ctx, []*deployment{d}, func() error {
		if err := measure("two processes"); err != nil {
			return err
		}
		if err := d.addProcesses(ctx, 2, false); err != nil {
			return err
		}
		return measure("four processes")
	})
	return results, err
}

// IdleAPIs measures what processes with only the role API add to the cost of the commands of another process.
func IdleAPIs(ctx context.Context, rig Rig) ([]Result, error) {
	beside, alone := rig.own(idleAPIs), rig.own(oneProcess)
	alone.name = "Daybook without them"
	measure := func(d *deployment) (trial, error) { return d.try(ctx, pace{rate: 50, duration: 3 * time.Second}) }
	trials, err := alternate(ctx, rig.Rounds, measure, beside, alone)
	if err != nil {
		return nil, err
	}
	name := fmt.Sprintf("database time per command beside %d idle API processes", idleProcesses)
	return []Result{{Name: name, Against: alone.name, Bound: 1.25, Rounds: ratios(trials[0], trials[1], processorTime)}}, nil
}

// WithStandby returns the usage per command of a primary that has a standby. Checkpoints then rest for a shorter time.
func WithStandby(ctx context.Context, rig Rig) (results []Result, _ error) {
	d := rig.own(oneAndStandby)
	cases := []Case{
		{name: "50 a second, with a standby", pace: pace{rate: 50, duration: 2 * time.Second}},
		{name: "10 a second, with a standby", pace: pace{rate: 10, duration: 4 * time.Second}},
	}
	err := run(ctx, []*deployment{d}, func() error {
		for _, c := range cases {
			var trials []trial
			for range rig.Rounds {
				t, err := d.try(ctx, c.pace)
				if err != nil {
					return err
				}
				fmt.Printf("  %s: %v\n", c.name, t)
				trials = append(trials, t)
			}
			results = append(results, c.results(trials)...)
		}
		return nil
	})
	return results, err
}
