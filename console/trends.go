package console

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/daybook-go/daybook/internal/ops/overview"
)

// The time to catch up is estimated from an earlier reading whose age is within these limits.
const minBaselineAge, maxBaselineAge = time.Second, time.Minute

// trends remembers earlier readings, because the database stores no history of lag.
type trends struct {
	mu        sync.Mutex
	lags      map[window]map[time.Time]lagSample // the highest lag, by the start of its interval
	baselines []overview.Reading                 // at most two, the newer one first
}

type lagSample struct {
	consumer string
	age      time.Duration
}

// highestLag returns the highest lag. It ignores rebuilds, which start at the first event and serve no readers.
func highestLag(reading overview.Reading) (worst lagSample) {
	for _, c := range reading.Consumers {
		if c.InService() && !c.Shadow && c.Role != "building" && c.Lag.Age > worst.age {
			worst = lagSample{c.Name, c.Lag.Age}
		}
	}
	return worst
}

// observe records reading and fills in its times to catch up.
func (t *trends) observe(reading *overview.Reading) {
	t.mu.Lock()
	defer t.mu.Unlock()
	i := slices.IndexFunc(t.baselines, func(b overview.Reading) bool { return reading.At.Sub(b.At) >= minBaselineAge })
	if i >= 0 && reading.At.Sub(t.baselines[i].At) <= maxBaselineAge {
		reading.Estimate(t.baselines[i])
	}
	if i == 0 || t.baselines == nil {
		t.baselines = append([]overview.Reading{*reading}, t.baselines[:i+1]...)
	}
	current := highestLag(*reading)
	for w, lags := range t.lags {
		maps.DeleteFunc(lags, func(start time.Time, _ lagSample) bool { return reading.At.Sub(start) > w.span })
		if start := w.start(reading.At, chartSteps-1); current.age >= lags[start].age {
			lags[start] = current
		}
	}
}

func newTrends() *trends {
	t := &trends{lags: map[window]map[time.Time]lagSample{}}
	for _, w := range windows {
		t.lags[w] = map[time.Time]lagSample{}
	}
	return t
}

// lagChart returns the chart of the highest lag. An interval without a sample shows a lower bound, because an event
// that is waiting now has waited since it was recorded.
func (t *trends) lagChart(reading overview.Reading, w window) chart {
	t.mu.Lock()
	defer t.mu.Unlock()
	current := highestLag(reading)
	c := chart{Title: "Consumer lag", Summary: current.String(), Note: "Age of the oldest unprocessed event, sampled while this page is open."}
	for i := range chartSteps {
		bound := lagSample{current.consumer, current.age - max(reading.At.Sub(w.start(reading.At, i+1)), 0)}
		sample, sampled := t.lags[w][w.start(reading.At, i)]
		switch {
		case sampled: // a measured zero is drawn too, unlike a missing sample
			c.Bars = append(c.Bars, bar{value: max(sample.age, time.Millisecond).Seconds(), Tip: sample.String()})
		case bound.age > 0:
			c.Bars = append(c.Bars, bar{value: bound.age.Seconds(), Tip: "at least " + bound.String(), Partial: true})
		default:
			c.Bars = append(c.Bars, bar{Tip: "not sampled", Unknown: true})
		}
	}
	return c.plot(w, reading.At, roundUpSeconds, secondsLabel)
}

func (s lagSample) String() string {
	if s.age == 0 {
		return "no events waiting"
	}
	return duration(s.age) + " in " + s.consumer
}

func appendChart(ctx context.Context, r *request, reading overview.Reading, w window) (chart, error) {
	counts, err := reading.Appends(ctx, r.pool, w.start(reading.At, 0), w.step(), chartSteps)
	if err != nil {
		return chart{}, err
	}
	c := chart{Title: "Append rate", Note: "Events per second, in intervals of " + duration(w.step()) + "."}
	var total overview.Backlog
	for i, n := range counts {
		total.Count, total.Estimated = total.Count+n.Count, total.Estimated || n.Estimated
		c.Bars = append(c.Bars, bar{value: float64(n.Count) / w.step().Seconds(), Tip: formatBacklog(n, "event"), Partial: i == chartSteps-1})
	}
	c.Summary = formatBacklog(total, "event") + " in " + w.Name
	return c.plot(w, reading.At, roundUp, rateLabel), nil
}

func formatBacklog(b overview.Backlog, noun string) string {
	if b.Estimated {
		return "about " + plural(b.Count, noun)
	}
	return plural(b.Count, noun)
}
