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
