package demand

import (
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/daybook-go/daybook/internal/base/backoff"
)

const ms = time.Millisecond

func joined(b *Board, consumer string) *Pace {
	p := NewPace(consumer)
	p.Join(b)
	return p
}

func TestWhenProgressIsDue(t *testing.T) {
	type delays struct{ view, readers, checkpoint time.Duration }
	for name, c := range map[string]struct {
		interval      time.Duration
		deaf, standby bool
		demand        Demand
		want          delays
	}{
		"default":           {want: delays{250 * ms, time.Second, time.Second}},
		"standby":           {standby: true, want: delays{250 * ms, 250 * ms, time.Second}},
		"not listening":     {deaf: true, want: delays{20 * ms, 20 * ms, 20 * ms}},
		"attended":          {demand: Demand{For: ms}, want: delays{20 * ms, 20 * ms, 20 * ms}},
		"another attended":  {demand: Demand{Consumer: "other", For: ms}, want: delays{250 * ms, time.Second, time.Second}},
		"wanted":            {demand: Demand{Consumer: "view", Position: 1}, want: delays{250 * ms, 0, 0}},
		"short":             {interval: 50 * ms, want: delays{50 * ms, 200 * ms, 200 * ms}},
		"quick":             {interval: 5 * ms, want: delays{5 * ms, 5 * ms, 5 * ms}},
		"longest":           {interval: MaxRest, want: delays{MaxRest, MaxRest, MaxRest}},
		"declared and deaf": {interval: 250 * ms, deaf: true, want: delays{250 * ms, 250 * ms, 250 * ms}},
	} {
		synctest.Test(t, func(t *testing.T) {
			time.Sleep(time.Until(backoff.NextTick(time.Now(), MaxRest)))
			b, now := &Board{Interval: c.interval}, time.Now()
			p := joined(b, "view")
			b.SetListening(!c.deaf)
			b.SetStandby(c.standby)
			b.Ask(c.demand)
			p.Collect(Batch{Began: now, Ended: now, Several: true})
			if got := (delays{time.Until(p.CollectsUntil()), time.Until(p.ReadersDue(now)), time.Until(p.CheckpointDue(now))}); got != c.want {
				t.Errorf("%s: got %v, want %v", name, got, c.want)
			}
		})
	}
}

func TestOnlySaturatedViewsPauseOnAQuickTick(t *testing.T) {
	p, now := NewPace("view"), time.Now()
	p.Collect(Batch{Began: now.Add(-time.Second), Ended: now})
	if until := p.CollectsUntil(); !until.IsZero() {
		t.Errorf("got a pause of %s after one append, want none", until.Sub(now))
	}
	p.Collect(Batch{Began: now.Add(-time.Second), Ended: now, Several: true})
	if pause := p.CollectsUntil().Sub(now); pause < maxYield || pause > maxYield+QuickTick {
		t.Errorf("got a pause of %s after a slow batch, want about %s", pause, maxYield)
	}
}

func TestDemandsEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := new(Board)
		b.SetListening(true)
		p := joined(b, "view")
		b.Ask(Demand{Position: math.MaxInt64, For: time.Hour})
		for position := range int64(maxAttention / repeatAfter) { // other waiters must not keep that demand alive
			if p.Reach(position + 1); !p.Wanted() {
				t.Fatalf("position %d is not wanted", position+1)
			}
			p.SetStored(position + 1)
			time.Sleep(repeatAfter)
		}
		if p.Wanted() || p.Tick() != DefaultInterval {
			t.Errorf("got wanted %t and the tick %s, want the demands ended", p.Wanted(), p.Tick())
		}
	})
}

func TestSleepEndsOnDemand(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, began := NewPace("view"), time.Now()
		time.AfterFunc(ms, func() { p.Reach(1) })
		p.Sleep(t.Context(), began.Add(time.Hour))
		if got := time.Since(began); got != ms {
			t.Errorf("slept for %s, want %s", got, ms)
		}
	})
}

func TestSettleWaitsForWhatWasPutOff(t *testing.T) {
	for name, c := range map[string]struct {
		interval, storesAfter, want time.Duration
	}{
		"a prompt worker":                   {DefaultInterval, ms, ms},
		"a hung worker":                     {DefaultInterval, time.Hour, reachFor},
		"a slow worker on the longest tick": {MaxRest, 450 * ms, 450 * ms},
		"a hung worker on the longest tick": {MaxRest, time.Hour, MaxRest / 2},
		"a worker that has not rested":      {QuickTick, time.Hour, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			p := joined(&Board{Interval: c.interval, Known: func() int64 { return 7 }}, "view")
			began := time.Now()
			p.NoteRest(began.Add(c.interval))
			worker := time.AfterFunc(c.storesAfter, func() {
				if p.Wanted() {
					p.SetStored(7)
				}
			})
			defer worker.Stop()
			p.Settle(t.Context())
			if got := time.Since(began); got != c.want {
				t.Errorf("%s: the stop took %s, want %s", name, got, c.want)
			}
		})
	}
}

func TestBoardForgetsEndedTerms(t *testing.T) {
	b, late := new(Board), NewPace("view")
	joined(b, "view").Leave()
	late.Leave()
	late.Join(b) // a prefetch can outlast its term
	if len(b.paces) != 0 {
		t.Errorf("got %d workers, want none", len(b.paces))
	}
}

func TestViewDoesNotCollectDuringASeriesOfDemands(t *testing.T) {
	for gap, collects := range map[time.Duration]bool{seriesGap: false, seriesGap + ms: true} {
		synctest.Test(t, func(t *testing.T) {
			p := joined(&Board{Interval: DefaultInterval}, "view")
			for position := range int64(minSeries) {
				time.Sleep(gap)
				p.Reach(position + 1)
			}
			p.Collect(Batch{Began: time.Now(), Ended: time.Now()})
			if got := !p.CollectsUntil().IsZero(); got != collects {
				t.Errorf("demands %s apart: got collects %t, want %t", gap, got, collects)
			}
			time.Sleep(MaxRest)
			if p.CollectsUntil().IsZero() {
				t.Error("the view does not collect again after the series")
			}
		})
	}
}
