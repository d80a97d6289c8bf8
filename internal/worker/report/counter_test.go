package report

import (
	"errors"
	"strconv"
	"testing"
	"time"
)

// history drives a counter by a clock of its own.
type history struct {
	counter
	now time.Time
}

// repeat ends the calls of pattern n times, one each interval. In pattern, s succeeds, r is refused and F fails.
func (h *history) repeat(n int, pattern string, interval time.Duration) {
	for range n {
		for _, letter := range pattern {
			h.now = h.now.Add(interval)
			var fault *Failure
			if letter == 'F' {
				fault = &Failure{At: h.now}
			}
			h.begin(h.now)
			h.end(h.now, h.now, map[rune]Ending{'s': Succeeded, 'r': Refused, 'F': Failed}[letter], fault)
		}
	}
}

func (h *history) wait(d time.Duration) { h.now = h.now.Add(d) }

func (h *history) significant() bool {
	trouble := h.result(h.now).Trouble
	return trouble != nil && trouble.Significant()
}

func TestTroubleLastsUntilWorkRecovers(t *testing.T) {
	t.Parallel()
	const ms = time.Millisecond
	sometimes := func(h *history, rounds, successes int) {
		for range rounds {
			h.repeat(successes, "s", 10*ms)
			h.repeat(1, "F", 10*ms)
		}
	}
	for name, c := range map[string]struct {
		events func(*history)
		want   bool
	}{
		"two faults":              {func(h *history) { h.repeat(2, "F", time.Second) }, false},
		"refusals":                {func(h *history) { h.repeat(1000, "r", ms) }, false},
		"rare work":               {func(h *history) { h.repeat(3, "F", 10*time.Minute) }, true},
		"rare work, half good":    {func(h *history) { h.repeat(3, "sF", 3*time.Minute) }, true},
		"one in twenty":           {func(h *history) { sometimes(h, 200, 19) }, true},
		"one in five hundred":     {func(h *history) { sometimes(h, 200, 499) }, false},
		"outage after a day":      {func(h *history) { sometimes(h, 200, 499); h.repeat(50, "F", 10*ms) }, true},
		"bursts":                  {func(h *history) { h.repeat(3, "FFFFFssssssssssssssssssssssssssssssssssssssss", 100*ms) }, true},
		"repaired":                {func(h *history) { h.repeat(500, "F", time.Second); h.repeat(1, "s", ms) }, false},
		"repaired after a stray":  {func(h *history) { h.repeat(1, "FssssFFFFFFFFFFFFs", time.Second) }, false},
		"refused before the bug":  {func(h *history) { h.repeat(1, "FFFFr", time.Minute) }, true},
		"repaired after refusals": {func(h *history) { h.repeat(1, "FFFFrFs", time.Second) }, false},
		"repaired, but mixed":     {func(h *history) { h.repeat(50, "FFs", time.Second); h.repeat(12, "s", time.Second) }, false},
		"fault after recovery":    {func(h *history) { h.repeat(500, "F", ms); h.repeat(1, "sssssssssssF", time.Second) }, false},
		"back to rare faults":     {func(h *history) { h.repeat(9000, "F", 10*ms); sometimes(h, 5, 499) }, false},
		"no further call":         {func(h *history) { h.repeat(5, "F", ms); h.wait(faultExpiry) }, false},
	} {
		h := &history{now: epoch}
		if c.events(h); h.significant() != c.want {
			t.Errorf("%s: got the trouble %+v, want significant = %t", name, h.result(h.now).Trouble, c.want)
		}
	}
}

func TestCountsCoverTheWindow(t *testing.T) {
	t.Parallel()
	h := &history{now: epoch}
	h.repeat(1000, "srF", time.Second)
	if got := h.result(h.now).Counts; got.Total() < 290 || got.Total() > 300 || got.Failed < 96 || got.Refused < 96 {
		t.Errorf("got %+v, want the 290 to 300 endings of five minutes, in equal parts", got)
	}
	if h.wait(Window); h.result(h.now).Total() != 0 {
		t.Errorf("got %+v five minutes later, want nothing", h.result(h.now).Counts)
	}
}

func TestCallsThatNeverEndAreFaults(t *testing.T) {
	t.Parallel()
	h := &history{now: epoch}
	began := h.now
	for range 3 {
		h.begin(began)
	}
	if h.wait(hangsAfter - time.Second); h.significant() {
		t.Error("the calls hang too early")
	}
	for range 2 * slotCount { // their slot is reused
		h.wait(slotLength + time.Second)
		h.begin(h.now)
		h.end(h.now, h.now, Uncounted, nil)
		if r := h.result(h.now); r.Hanging != 3 || !h.significant() || r.LastError.Cause != Hanging {
			t.Fatalf("after %v: got %+v, want 3 hanging calls", h.now.Sub(began), r)
		}
	}
	for range 3 {
		h.end(began, h.now, Succeeded, nil)
		h.begin(h.now)
	}
	if h.wait(Window - slotLength); h.result(h.now).Hanging != 0 {
		t.Errorf("got %+v, but calls have succeeded after that long", h.result(h.now))
	}
	if h.wait(2 * slotLength); h.result(h.now).Hanging != 3 {
		t.Errorf("got %+v, want 3 hanging calls after five minutes", h.result(h.now))
	}
}

func TestUnansweredRequestsAreFaultsOnceAnswersCease(t *testing.T) {
	t.Parallel()
	var tally Tally
	record := func(n int, e Ending) Counts {
		for range n {
			tally.Record(Work{Kind: StepWork}, e, nil)
		}
		return tally.Results()[0].Counts
	}
	record(firstSilence+1, Unanswered) // there has never been an answer
	for range 5 {
		record(1, Succeeded)
		record(9, Unanswered)
	}
	record(1, Refused)
	if got, want := record(longSilence+3, Unanswered), (Counts{Succeeded: 5, Refused: firstSilence + 46 + longSilence, TimedOut: 4}); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestResultsAreBounded(t *testing.T) {
	t.Parallel()
	var r Reporter
	for i := range 3 * maxWork {
		r.Tally().Record(Work{Kind: JobWork, Name: strconv.Itoa(i)}, Succeeded, nil)
	}
	r.Tally().Record(Work{Kind: JobWork, Name: "late"}, Failed, errors.New("broken"))
	all := r.collectResults()
	if first := all[0]; len(r.tally.counters) != maxWork+1 || len(all) != maxResults || first.Name != otherWork || first.Failed != 1 {
		t.Errorf("got %d counters and %d results, the first %+v; want both bounded, and the fault first", len(r.tally.counters), len(all), first)
	}
}

// An application's test may read a view under testing/synctest, whose clock begins in the year 2000.
func TestCounterTakesATimeBeforeTheStartOfTheProcess(t *testing.T) {
	t.Parallel()
	var c counter
	then := epoch.Add(-time.Minute)
	c.begin(then)
	if c.slots[0].running != 1 {
		t.Errorf("%d calls run, want 1", c.slots[0].running)
	}
	if c.end(then, then, Uncounted, nil); c.slots[0].running != 0 || c.ancient != 0 {
		t.Errorf("%d recent and %d ancient calls run, want none", c.slots[0].running, c.ancient)
	}
}
