package fair

import (
	"fmt"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/command/dispatch/queue"
)

// failUntilOpen fails first attempts of different keys, and returns how many opened the breaker.
func failUntilOpen(k *Breaker, now time.Time) int {
	n := 1
	for !k.Fail(fmt.Sprint(n), true, now) {
		n++
	}
	return n
}

func TestOnlyFirstAttemptsOfDifferentKeysInARowOpenTheBreaker(t *testing.T) {
	var k Breaker
	now := time.Now()
	for n := range 10 * Threshold {
		k.Fail("the same key", true, now)
		k.Fail(fmt.Sprint("retry", n), false, now)
	}
	for n := range 10 * Threshold {
		k.Succeed(true, now, now)
		k.Fail(fmt.Sprint(n), true, now)
	}
	if k.Open() {
		t.Fatal("the breaker is open")
	}
	k.Succeed(true, now, now)
	if n := failUntilOpen(&k, now); n != Threshold {
		t.Errorf("%d failures opened the breaker, want %d", n, Threshold)
	}
}

func TestFalseAlarmsRaiseTheThresholdForAWhile(t *testing.T) {
	var k Breaker
	now := time.Now()
	var got []int
	for _, pause := range []time.Duration{0, 0, 0, 2 * forgetAlarms} {
		now = now.Add(pause)
		got = append(got, failUntilOpen(&k, now))
		now = now.Add(ProbeEvery)
		if k.Succeed(true, now, now); k.Open() || k.pace(time.Now()) != 0 {
			t.Fatal("the breaker still slows the lane after a false alarm")
		}
	}
	if want := "[20 40 80 20]"; fmt.Sprint(got) != want {
		t.Errorf("got the thresholds %v, want %s", got, want)
	}
}

func TestRecoveryIsGradualInEveryProcess(t *testing.T) {
	var prober, other Breaker
	now := time.Now()
	failUntilOpen(&prober, now)
	other.Adopt(prober.Protection, now)
	now = now.Add(30 * time.Second)
	prober.Succeed(false, now, now)
	other.Adopt(prober.Protection, now)
	for _, k := range []*Breaker{&prober, &other} {
		var got []time.Duration
		for _, steps := range []time.Duration{0, 1, 2, rampSteps} {
			got = append(got, k.pace(k.rampFrom.Add(steps*rampStep)))
		}
		if want := "[250ms 125ms 62.5ms 0s]"; k.Open() || fmt.Sprint(got) != want {
			t.Errorf("got the intervals %v, want %s", got, want)
		}
	}
}

func TestBudgetDelaysOnlyRetriesAndOnlyAfterFailedOnes(t *testing.T) {
	var k Breaker
	now := time.Now()
	k.Fail("a", true, now)
	for range 150 { // each earns two failed ones
		k.Succeed(false, now, now)
	}
	failed := 0
	for ; k.AdmitsRetry(now); failed++ {
		k.Fail("a", false, now)
	}
	if failed != 301 || k.delay(queue.Retry, now) <= 0 || k.delay(queue.Normal, now) != 0 {
		t.Errorf("after %d failed retries, retries wait %v and first attempts %v; want 301, some time and none",
			failed, k.delay(queue.Retry, now), k.delay(queue.Normal, now))
	}
}

func TestOpenLaneAsksForOneProbeWhenItIsDue(t *testing.T) {
	w := newWorld(8)
	fresh, retries := w.line("charge", "", queue.Normal), w.line("charge", "", queue.Retry)
	fresh.DueAt = w.now
	retries.DueAt = w.now
	failUntilOpen(&fresh.Lane.Breaker, w.now)
	all := func(*Line[int]) bool { return true }
	if wants, wait := w.Plan(all); len(wants) != 0 || wait != ProbeEvery {
		t.Fatalf("got %v and a wait of %v, want nothing for %v", wants, wait, ProbeEvery)
	}
	w.now = w.now.Add(ProbeEvery)
	var got []string
	for range 4 {
		wants, _ := w.Plan(all)
		for _, want := range wants {
			got = append(got, fmt.Sprint(want.Keys, " ", want.Line == queue.Retry, " ", want.Newest))
		}
		w.grant(wants, 0)
	}
	if want := "[1 false true 1 false false 1 false true 1 true false]"; fmt.Sprint(got) != want {
		t.Errorf("got the probes (keys, retry, newest) %v, want %s", got, want)
	}
}

// grant claims and starts one probe of a plan, and moves the clock to the next.
func (w *world) grant(plan []queue.Want, i int) {
	lane := w.Lane(plan[i].Lane)
	lane.NoteProbe(plan[i], true, plan, w.now)
	lane.Breaker.start(time.Now())
	w.now = w.now.Add(ProbeEvery)
}

func TestRefusedProbesUseUpNoSearchAndNoTurn(t *testing.T) {
	for refusals := range searchEvery + 1 {
		w := newWorld(8)
		lane := w.line("hook", "", queue.Normal).Lane
		for _, kind := range []queue.Line{queue.Normal, queue.Bulk, queue.Retry} {
			lane.Lines[kind].DueAt = w.now
		}
		lane.probes = 3 // an earlier opening has left the next turn to the retries
		lane.NoteFailedKey("hook/dead/1")
		failUntilOpen(&lane.Breaker, w.now)
		w.now = w.now.Add(ProbeEvery)
		var searched []int
		newest := 0
		for range searchEvery + 1 {
			all := func(*Line[int]) bool { return true }
			plan, _ := w.Plan(all)
			for range refusals {
				row := lane.Protection
				for _, want := range plan {
					lane.NoteProbe(want, false, plan, w.now)
				}
				if early, _ := w.Plan(all); len(early) > 0 {
					t.Fatalf("got %v after a refusal, want nothing until the next survey", early)
				}
				lane.Changed = false
				lane.Adopt(row, w.now)
				plan, _ = w.Plan(all)
			}
			ordinary := len(plan) - 1
			searched = append(searched, ordinary)
			if plan[ordinary].Newest {
				newest++
			}
			w.grant(plan, ordinary)
		}
		if want := "[3 0 0 0 0 0 0 0 3]"; fmt.Sprint(searched) != want || newest != 4 {
			t.Errorf("after %d refusals each, the probes searched %v lines and %d took the newest command; want %s and 4",
				refusals, searched, newest, want)
		}
	}
}

func TestSlowProbeIsJudgedByItsStart(t *testing.T) {
	for start, outage := range map[time.Duration]bool{ProbeEvery: false, 10 * ProbeEvery: true, -time.Second: true} {
		var k Breaker
		opened := time.Now()
		failUntilOpen(&k, opened)
		k.Succeed(true, opened.Add(start), opened.Add(30*time.Second))
		if k.Open() || k.RecoveredAt.IsZero() == outage || (k.doublings == 0) != outage {
			t.Errorf("start at %v: got %+v and %d doublings, want an outage: %t", start, k.Protection, k.doublings, outage)
		}
	}
}
