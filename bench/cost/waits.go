package cost

import (
	"context"
	"fmt"
	"time"

	"github.com/daybook-go/daybook/bench/service"
)

// maxDelayMS bounds the delay of a view for those who do not ask it to hurry, or cannot.
const maxDelayMS = 300

// delays are the times until a reader has the results of commands.
type delays []time.Duration

func (d delays) p99() float64 { return percentile(d, 99) }

func (d delays) String() string {
	return fmt.Sprintf("median %.0f, mean %.0f, p99 %.0f ms", percentile(d, 50), mean(d), d.p99())
}

func (d *deployment) delaysOf(reader service.Reader, duration time.Duration) (delays, error) {
	latencies, err := d.play(pace{rate: 50, duration: duration, reader: reader})
	if err == nil && len(latencies.Seen) == 0 {
		return nil, fmt.Errorf("%s has timed no command", d.name)
	}
	return latencies.Seen, err
}

// Lag measures a busy view while nothing waits for any view.
func Lag(ctx context.Context, rig Rig) ([]Result, error) {
	measure := func(d *deployment) (delays, error) { return d.delaysOf(service.Nobody, 5*time.Second) }
	lags, err := alternate(ctx, rig.Rounds, measure, rig.own(oneProcess))
	if err != nil {
		return nil, err
	}
	return []Result{{Name: "p99 lag of a busy view that nobody waits for", Unit: " ms", Bound: maxDelayMS, Rounds: each(lags[0], delays.p99)}}, nil
}

// Watchers compares the latency of watchers with the release's. Their polls spread it evenly, so its mean is steadier
// than its median.
func Watchers(ctx context.Context, rig Rig) ([]Result, error) {
	released := rig.released(separateAPI)
	measure := func(d *deployment) (delays, error) { return d.delaysOf(service.Watchers, 4*time.Second) }
	seen, err := alternate(ctx, rig.Rounds, measure, rig.own(separateAPI), released)
	if err != nil {
		return nil, err
	}
	return []Result{{Name: "latency of a watcher", Against: released.name, Bound: maxGrowth, Rounds: ratios(seen[0], seen[1], mean)}}, nil
}

// reads holds one round of [Reads].
type reads struct{ standby, transaction delays }

func (r reads) String() string {
	return fmt.Sprintf("standby: %s; transaction: %s", r.standby, r.transaction)
}

func (d *deployment) tryReads() (r reads, err error) {
	const duration = 3 * time.Second
	if r.standby, err = d.delaysOf(service.OnStandby, duration); err != nil {
		return r, err
	}
	r.transaction, err = d.delaysOf(service.InTransaction, duration)
	return r, err
}

// Reads measures how much longer than in the release a token read waits on a connection that cannot notify.
func Reads(ctx context.Context, rig Rig) ([]Result, error) {
	released := rig.released(apiAndStandby)
	rounds, err := alternate(ctx, rig.Rounds, (*deployment).tryReads, rig.own(apiAndStandby), released)
	if err != nil {
		return nil, err
	}
	added := func(where string, slowest func(reads) float64) Result {
		differences := each(rounds[0], slowest)
		for i := range differences {
			differences[i] -= slowest(rounds[1][i])
		}
		name := "added wait of the slowest token read " + where
		return Result{Name: name, Unit: " ms", Against: released.name + ", subtracted", Bound: maxDelayMS, Rounds: differences}
	}
	return []Result{
		added("on a standby", func(r reads) float64 { return r.standby.p99() }),
		added("in a caller's transaction", func(r reads) float64 { return r.transaction.p99() }),
	}, nil
}
