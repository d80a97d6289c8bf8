package console

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"time"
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
