package console

import (
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/daybook-go/daybook/internal/ops/overview"
)

// chartSteps is the number of intervals in a chart.
const chartSteps = 60

// window is a time range that ends now.
type window struct {
	Name  string
	span  time.Duration
	ticks int // divisions of the time axis
}

var windows = []window{{"5m", 5 * time.Minute, 5}, {"1h", time.Hour, 4}, {"24h", 24 * time.Hour, 4}}

func (w window) step() time.Duration { return w.span / chartSteps }

// start returns the beginning of interval i. The last interval contains now. Boundaries stay fixed between refreshes.
func (w window) start(now time.Time, i int) time.Time {
	return now.UTC().Truncate(w.step()).Add(time.Duration(i+1-chartSteps) * w.step())
}

// chart is a bar chart over a window. Coordinates are percentages of the plot.
type chart struct {
	Title, Summary, Note string
	Bars                 []bar
	XAxis, YAxis         []axisLabel
}

type bar struct {
	value float64
	Tip   string
	// Partial marks a value that may be too low, and Unknown an interval without one.
	Partial, Unknown bool
	X, Y, Height     float32
}

type axisLabel struct {
	At   int
	Text string
}

// plot positions the bars and labels the axes. scale returns a round value of at least v, and label formats one.
func (c chart) plot(w window, now time.Time, scale func(v float64) float64, label func(v float64) string) chart {
	const minHeight = 1.5 // keeps a small value visible beside a large one
	var highest float64
	for _, b := range c.Bars {
		highest = max(highest, b.value)
	}
	half := scale(highest / 2)
	c.YAxis = []axisLabel{{0, label(2 * half)}, {50, label(half)}, {100, "0"}}
	for i := range c.Bars {
		b := &c.Bars[i]
		if b.value > 0 {
			b.Height = float32(max(50*b.value/half, minHeight))
		}
		b.X, b.Y = 100*float32(i)/chartSteps, 100-b.Height
		b.Tip = w.start(now, i).Format("15:04:05 MST: ") + b.Tip
	}
	for i := range w.ticks {
		c.XAxis = append(c.XAxis, axisLabel{100 * i / w.ticks, "−" + duration(w.span/time.Duration(w.ticks)*time.Duration(w.ticks-i))})
	}
	c.XAxis = append(c.XAxis, axisLabel{100, "now"})
	return c
}

// StartsUnknown reports whether the first half of the chart has no values.
func (c chart) StartsUnknown() bool {
	return !slices.ContainsFunc(c.Bars[:len(c.Bars)/2], func(b bar) bool { return !b.Unknown })
}

// roundUp returns the next value that has one significant digit, or 1 for 0.
func roundUp(v float64) float64 {
	if v == 0 {
		return 1
	}
	unit := math.Pow(10, math.Floor(math.Log10(v)))
	return math.Ceil(v/unit) * unit
}

// roundUpSeconds rounds v up within the largest unit of time that fits. It returns at least 1, so that a healthy lag
// does not fill the chart.
func roundUpSeconds(v float64) float64 {
	for _, unit := range []float64{86400, 3600, 60} {
		if v > unit/2 {
			return roundUp(max(v/unit, 1)) * unit
		}
	}
	return roundUp(max(v, 1))
}

func rateLabel(v float64) string {
	if v >= 10 {
		return number(v)
	}
	return strings.TrimSuffix(strings.TrimRight(fmt.Sprintf("%.4f", v), "0"), ".")
}

func secondsLabel(v float64) string { return duration(time.Duration(v * float64(time.Second))) }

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
