package ledger

import (
	"context"
	"errors"
	"fmt"
	"math"

	"github.com/jackc/pgx/v5/pgxpool"
)

const (
	// minKept is the share of the latest release's rate of a rebuild that this tree must keep.
	minKept = 0.95
	// maxFurtherStatements leaves room for the statements of the workers, which vary with the rate, but not for one more
	// in each command.
	maxFurtherStatements = 0.5
	// turns is how often each build runs in one round. Short turns cancel changes in the machine's speed, which exceed
	// the differences of interest.
	turns = 12
)

// KeptRates compares the rates of commands with those of the latest release.
func (b Builds) KeptRates(ctx context.Context, rig Rig) (results []Result, _ error) {
	err := b.with(ctx, rig, order{Action: createBank}, func(own, released *process) error {
		for _, c := range []struct {
			name string
			work load
		}{
			{"one caller with token reads", load{Callers: 1, Accounts: loneAccounts, Read: true}}, // it expects unused accounts
			{"one caller", load{Callers: 1, Accounts: loneAccounts}},
			{Spread.name, load{Callers: callerCount, Accounts: accounts}},
			{Hot.name, load{Callers: callerCount, Accounts: accounts, Hot: true}},
		} {
			rounds, further, err := rig.takeTurns(c.work, own, released)
			if err != nil {
				return err
			}
			results = append(results, Result{Name: "transfer rate, " + c.name, Against: "release " + b.Release, Bound: 1, Rounds: rounds})
			if c.work.Callers == 1 && !c.work.Read { // several callers share their statements
				results = append(results, Result{
					Name: "further statements per transfer, " + c.name, Against: "release " + b.Release + ", subtracted",
					Bound: maxFurtherStatements, AtMost: true, Rounds: []float64{further},
				})
			}
		}
		_, ownErr := own.ask(order{Action: auditBank})
		_, releasedErr := released.ask(order{Action: auditBank})
		return errors.Join(ownErr, releasedErr)
	})
	return results, err
}

// takeTurns returns the rate of own divided by that of released, for each round. It also returns how many more
// statements own has sent per transfer.
func (r Rig) takeTurns(work load, own, released *process) (ratios []float64, further float64, _ error) {
	sides := [2]*contestant{{name: "Daybook", run: own.sendUntilCurrent}, {name: "the release", run: released.sendUntilCurrent}}
	ownBefore, releasedBefore := own.statements, released.statements
	work.Duration = r.Slot
	if err := errors.Join(sides[0].warmUp(work), sides[1].warmUp(work)); err != nil {
		return nil, 0, err
	}
	work.Duration = r.Slot / 8
	rounds, err := r.Compare("transfers/s", Side{"Daybook ÷ release", func() (float64, error) {
		var sums [2]float64
		for turn := range turns {
			for _, side := range []int{turn % 2, 1 - turn%2} {
				rate, err := sides[side].round(work)
				if err != nil {
					return 0, err
				}
				sums[side] += rate
			}
		}
		return sums[0] / sums[1], nil
	}})
	if err != nil {
		return nil, 0, err
	}
	ofOwn := float64(own.statements-ownBefore) / float64(len(sides[0].total.Latencies))
	ofReleased := float64(released.statements-releasedBefore) / float64(len(sides[1].total.Latencies))
	fmt.Printf("  statements per transfer, with those of the workers: Daybook %.2f, the release %.2f\n", ofOwn, ofReleased)
	return rounds[0], ofOwn - ofReleased, nil
}

// KeptRebuild compares the rate of a rebuild with that of the latest release. The log that is written first can read
// 7% slower, with either build. Each round is therefore the geometric mean of both orders.
func (b Builds) KeptRebuild(ctx context.Context, rig Rig) ([]Result, error) {
	var rounds [2][]float64
	for i := range rounds {
		b.releasedFirst = i == 1
		first, err := b.historyOrder()
		if err != nil {
			return nil, err
		}
		err = b.with(ctx, rig, first, func(own, released *process) error {
			rates, err := rig.Compare("events/s", b.rebuildSide("Daybook", own), b.rebuildSide(b.Release, released))
			if err == nil {
				rounds[i] = ratios(rates[0], rates[1])
			}
			return err
		})
		if err != nil {
			return nil, err
		}
	}
	rate := Result{Name: b.rebuildName(), Against: "release " + b.Release, Bound: minKept}
	for i, ratio := range rounds[0] {
		rate.Rounds = append(rate.Rounds, math.Sqrt(ratio*rounds[1][i]))
	}
	return []Result{rate}, nil
}

// with runs both builds while measure runs.
func (b Builds) with(ctx context.Context, rig Rig, first order, measure func(own, released *process) error) error {
	earlier, later := b.Own, b.Released
	if b.releasedFirst {
		earlier, later = later, earlier
	}
	return rig.run(ctx, earlier, first, func(p *process, _ *pgxpool.Pool) error {
		return rig.run(ctx, later, first, func(q *process, _ *pgxpool.Pool) error {
			if b.releasedFirst {
				return measure(q, p)
			}
			return measure(p, q)
		})
	})
}
