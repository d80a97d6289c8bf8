package retry_test

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/retry"
	"github.com/daybook-go/daybook/internal/worker/retry/retrytest"
)

const (
	seeds    = 20
	messages = 1000
	// At this interval between messages, retries need only half of the budget's floor. The tests therefore measure the
	// policy's delays alone.
	arrivalGap = 100 * time.Millisecond
)

// simulate runs 1,000 messages, each with its own key. change, if set, adjusts the worker first.
func simulate(t *testing.T, seed uint64, change func(*worker)) *worker {
	t.Helper()
	w := newWorker(seed)
	if change != nil {
		change(w)
	}
	w.arrive(makeMessages(messages, messages, arrivalGap)...)
	if err := w.run(start.Add(100 * 24 * time.Hour)); err != nil {
		t.Fatal(err)
	}
	return w
}

// checkStatistics compares simulated runs with the expected statistics. [retrytest.Tally.Check] checks each run, and
// the tolerances here apply to the total of twenty runs.
//
// One run has 1.50 attempts per message with a standard deviation (σ) of 0.024. Twenty runs have σ = 0.0054, so 0.05 is
// 9σ. The tolerances of the shares are 6σ, and 7σ for parked messages. The 99th percentile is about 4.4 s ± 0.15 s.
func checkStatistics(t *testing.T, runs uint64, classified bool, change func(*worker)) error {
	t.Helper()
	var all retrytest.Tally
	var errs []error
	addf := func(format string, args ...any) { errs = append(errs, fmt.Errorf(format, args...)) }
	for seed := range runs {
		w := simulate(t, seed, change)
		if err := w.tally.Check(retry.Policy{}, classified, 0); err != nil {
			addf("seed %d: %w", seed, err)
		}
		if n := w.tally.Messages(); n != messages {
			addf("seed %d: only %d messages finished", seed, n)
		}
		if w.postponed > 0 {
			addf("seed %d: the budget postponed %d retries", seed, w.postponed)
		}
		if p50, longest := w.tally.Delay(0.5), w.tally.Longest(); p50 != 0 || longest > 15*time.Second {
			addf("seed %d: p50 %v, longest %v", seed, p50, longest)
		}
		addToTally(&all, w, int(seed)*messages)
		for m := range messages { // each message must match its predicted outcome
			attempts, delivered := retrytest.Outcome(seed, m, 5, classified)
			got := w.keys[m]
			if got.attempts[m] != attempts || got.parked == delivered {
				addf("seed %d, message %d: %d attempts, parked %v; want %d, delivered %v", seed, m, got.attempts[m], got.parked, attempts, delivered)
				break
			}
		}
	}
	near := func(what string, got, want, tolerance float64) {
		if math.Abs(got-want) > tolerance {
			addf("%s: %.4f, want %.4f ± %.4f", what, got, want, tolerance)
		}
	}
	near("succeed at attempt 1", all.Succeeded(1), 0.686, 0.02)
	near("succeed at attempt 2", all.Succeeded(2), 0.206, 0.017)
	near("succeed at attempt 3", all.Succeeded(3), 0.062, 0.011)
	near("succeed at attempt 4", all.Succeeded(4), 0.0185, 0.006)
	near("succeed at attempt 5", all.Succeeded(5), 0.0056, 0.0035)
	near("parked", all.ParkedShare(), 0.0224, 0.0025)
	perMessage := 1.50
	if classified {
		perMessage = 1.42
	}
	near("attempts per message", all.PerMessage(), perMessage, 0.05)
	if p99 := all.Delay(0.99); p99 < 3*time.Second || p99 > 8*time.Second {
		addf("p99 of the extra delay: %v", p99)
	}
	t.Logf("%.2f %.2f %.2f %.2f %.2f %% at attempt 1 to 5, %.2f %% parked, %.4f attempts, p99 %v, longest %v",
		100*all.Succeeded(1), 100*all.Succeeded(2), 100*all.Succeeded(3), 100*all.Succeeded(4), 100*all.Succeeded(5),
		100*all.ParkedShare(), all.PerMessage(), all.Delay(0.99), all.Longest())
	return errors.Join(errs...)
}

// addToTally adds the results of a run to all. offset keeps the message IDs of different runs apart.
func addToTally(all *retrytest.Tally, w *worker, offset int) {
	for _, kq := range w.keys {
		last := w.lastAttempt(kq)
		extra := last.at.Sub(last.message.arrives)
		if kq.parked {
			all.Parked(offset+last.message.id, last.number, extra)
		} else {
			all.Delivered(offset+last.message.id, last.number, extra)
		}
	}
}

// lastAttempt returns the last attempt at the only message of a key.
func (w *worker) lastAttempt(kq *keyQueue) attempt {
	if w.lastAttempts == nil {
		w.lastAttempts = map[int]attempt{}
		for _, a := range w.log {
			w.lastAttempts[a.message.id] = a
		}
	}
	for id := range kq.attempts {
		return w.lastAttempts[id]
	}
	return attempt{}
}

func TestRetryStatistics(t *testing.T) {
	t.Parallel()
	if err := checkStatistics(t, seeds, false, nil); err != nil {
		t.Error(err)
	}
}

func TestRetryStatisticsWithPermanentErrors(t *testing.T) {
	t.Parallel()
	if err := checkStatistics(t, seeds, true, func(w *worker) { w.classify = retrytest.Classify }); err != nil {
		t.Error(err)
	}
}

// The statistical checks detect each deliberate defect, even with fewer runs.
func TestRetryStatisticsDetectDefects(t *testing.T) {
	t.Parallel()
	runs := uint64(testscale.N(seeds))
	for _, c := range []struct {
		name, wantText string
		classified     bool
		change         func(*worker)
	}{
		{"no jitter", "mean extra delay", false, func(w *worker) { w.random = func(message, int) float64 { return 1 } }},
		{"half jitter", "mean extra delay", false, func(w *worker) {
			random := w.random
			w.random = func(m message, failed int) float64 { return 0.5 + random(m, failed)/2 }
		}},
		{"no pause", "p99 of the extra delay: ", false, func(w *worker) { w.random = func(message, int) float64 { return 0 } }},
		{"no growth", "p99 of the extra delay: ", false, func(w *worker) { w.policy.Cap = time.Second }},
		{"far too many attempts", "attempts per message", false, func(w *worker) { w.policy.Attempts = 50 }},
		{"one attempt more", "a number of attempts other than 5", false, func(w *worker) { w.policy.Attempts = 6 }},
		{"one attempt less", "succeed at attempt 5: 0.0000", false, func(w *worker) { w.policy.Attempts = 4 }},
		{"nothing is permanent", "parked at the first attempt: 0.0000", true, nil},
		{"too small a budget", "the budget postponed", false, func(w *worker) {
			w.budget = &retry.Budget{Floor: 3}
		}},
		{"blocks during delays", "p50 ", false, func(w *worker) { w.blocking = true }},
	} {
		if err := checkStatistics(t, runs, c.classified, c.change); err == nil || !strings.Contains(err.Error(), c.wantText) {
			t.Errorf("%s: %v, want %q", c.name, err, c.wantText)
		}
	}
}

// A redrive grants five more attempts, which all fail for 0.24 % of flaky messages. About 48 are parked in twenty runs,
// so three redrives leave one behind with a probability of one in a million.
func TestRedriveDeliversFlakyMessages(t *testing.T) {
	t.Parallel()
	flaky := 0
	for seed := range uint64(seeds) {
		w := simulate(t, seed, nil)
		flaky += len(w.parked) - messages/retrytest.PoisonOneIn
		for range 3 {
			w.redrive()
			if err := w.run(w.now.Add(time.Hour)); err != nil {
				t.Fatal(err)
			}
		}
		for _, kq := range w.parked {
			if m := kq.queue[0].id; !retrytest.IsPoison(seed, m) {
				t.Errorf("seed %d: message %d is parked after %d attempts", seed, m, kq.attempts[m])
			}
		}
		if len(w.parked) != messages/retrytest.PoisonOneIn {
			t.Errorf("seed %d: got %d parked messages after the redrives, want the 20 poison ones", seed, len(w.parked))
		}
	}
	if flaky < 10 { // expected: 48 ± 7
		t.Errorf("only %d flaky messages were parked, too few to test redrives", flaky)
	}
}

// checkKeysIndependent verifies that each key's attempts happen at the same times with and without the other keys.
func checkKeysIndependent(t *testing.T, seed uint64, change func(*worker)) error {
	t.Helper()
	const keys = 100
	run := func(load []message) []attempt {
		w := newWorker(seed)
		if change != nil {
			change(w)
		}
		w.arrive(load...)
		if err := w.run(start.Add(24 * time.Hour)); err != nil {
			t.Fatal(err)
		}
		return w.log
	}
	all := makeMessages(messages, keys, arrivalGap)
	together := run(all)
	if err := checkOrder(together); err != nil {
		return err
	}
	for key := range keys {
		otherKey := func(a attempt) bool { return a.message.key != key }
		mine := slices.DeleteFunc(slices.Clone(together), otherKey)
		single := run(slices.DeleteFunc(slices.Clone(all), func(m message) bool { return m.key != key }))
		if !slices.Equal(mine, single) {
			return fmt.Errorf("seed %d: key %d is tried %d times beside the others and %d times alone, or at other times", seed, key, len(mine), len(single))
		}
	}
	return nil
}

func TestRetryDelayDoesNotBlockOtherKeys(t *testing.T) {
	t.Parallel()
	for seed := range uint64(5) {
		if err := checkKeysIndependent(t, seed, nil); err != nil {
			t.Error(err)
		}
	}
	if err := checkKeysIndependent(t, 1, func(w *worker) { w.blocking = true }); err == nil {
		t.Error("the check missed a worker that blocks during delays")
	}
}

// Without an attempt limit, a poison message is redelivered every 30 s for a broker's four days of retention.
func TestPoisonCostsFiveAttempts(t *testing.T) {
	t.Parallel()
	const retention = 4 * 24 * time.Hour
	receives := func(change func(*worker)) int {
		w := newWorker(1)
		w.handle = func(message, int, time.Time) error { return retrytest.ErrPoison }
		change(w)
		w.arrive(message{arrives: start})
		if err := w.run(start.Add(retention)); err != nil {
			t.Fatal(err)
		}
		return len(w.log)
	}
	visible := func(w *worker) { // models a visibility timeout of 30 s
		w.policy = retry.Policy{Attempts: math.MaxInt, Base: 30*time.Second + 1, Cap: 30*time.Second + 1}
		w.random = func(message, int) float64 { return 1 }
	}
	if got := receives(visible); got != 11_520 {
		t.Errorf("without a limit: got %d attempts, want 11,520", got)
	}
	if got := receives(func(*worker) {}); got != 5 {
		t.Errorf("with the limit: got %d attempts, want 5", got)
	}
	if got := receives(func(w *worker) { w.classify = retrytest.Classify }); got != 1 {
		t.Errorf("classified as permanent: got %d attempts, want 1", got)
	}
}

// 1,000 messages in five seconds need about 500 retries, but the budget allows only 200 in 10 s. Postponed retries use
// no attempt, and do not delay first attempts.
func TestPostponedRetryUsesNoAttempt(t *testing.T) {
	t.Parallel()
	for seed := range uint64(5) {
		w := newWorker(seed)
		w.arrive(makeMessages(messages, messages, 5*time.Millisecond)...)
		if err := w.run(start.Add(24 * time.Hour)); err != nil {
			t.Fatal(err)
		}
		if w.postponed == 0 {
			t.Errorf("seed %d: no retry was postponed", seed)
		}
		for m := range messages {
			attempts, delivered := retrytest.Outcome(seed, m, 5, false)
			if kq := w.keys[m]; kq.attempts[m] != attempts || kq.parked == delivered {
				t.Fatalf("seed %d, message %d: %d attempts, parked %v; want %d, delivered %v", seed, m, kq.attempts[m], kq.parked, attempts, delivered)
			}
		}
		for i, a := range w.log {
			if a.first {
				if !a.at.Equal(a.message.arrives) {
					t.Fatalf("seed %d: message %d is first tried %v late", seed, a.message.id, a.at.Sub(a.message.arrives))
				}
				continue
			}
			first, retries := 0, 0
			for j := i; j >= 0 && a.at.Sub(w.log[j].at) < 10*time.Second; j-- {
				if w.log[j].first {
					first++
				} else {
					retries++
				}
			}
			if float64(retries) > max(100, 0.2*float64(first)) {
				t.Fatalf("seed %d: %d retries for %d first attempts in 10 s", seed, retries, first)
			}
		}
		t.Logf("seed %d: %d retries postponed, longest extra delay %v", seed, w.postponed, w.tally.Longest())
	}
}

// A shared dependency is down for half an hour. No message loses an attempt, one message at a time probes the
// dependency, and work resumes within 5 s of its recovery.
func TestOutageUsesNoAttempt(t *testing.T) {
	t.Parallel()
	errOutage := errors.New("away")
	outageStart, outageEnd := start.Add(30*time.Second), start.Add(30*time.Minute)
	for seed := range uint64(5) {
		w := newWorker(seed)
		probes := 0
		handle := w.handle
		w.handle = func(m message, attempt int, now time.Time) error {
			if now.Before(outageStart) || !now.Before(outageEnd) {
				return handle(m, attempt, now)
			}
			probes++
			return errOutage
		}
		w.classify = func(err error) eventstore.FailureKind {
			if errors.Is(err, errOutage) {
				return eventstore.Environment
			}
			return eventstore.Transient
		}
		w.budget = &retry.Budget{Share: 2}
		w.arrive(makeMessages(messages, messages, arrivalGap)...)
		if err := w.run(start.Add(24 * time.Hour)); err != nil {
			t.Fatal(err)
		}
		for m := range messages {
			attempts, delivered := retrytest.Outcome(seed, m, 5, false)
			if kq := w.keys[m]; kq == nil || kq.attempts[m] != attempts || kq.parked == delivered {
				t.Fatalf("seed %d, message %d: %+v; want %d, delivered %v", seed, m, kq, attempts, delivered)
			}
		}
		// 29.5 minutes of delays that average 3.75 s, plus seven shorter ones at the start, give 478 probes ± 4.2.
		if probes < 448 || probes > 508 {
			t.Errorf("seed %d: got %d probes during the outage, want 448 to 508", seed, probes)
		}
		first := slices.IndexFunc(w.log, func(a attempt) bool { return !a.at.Before(outageEnd) })
		if late := w.log[first].at.Sub(outageEnd); late > 5*time.Second || w.longestOutageDelay > 5*time.Second {
			t.Errorf("seed %d: resumed %v after the outage with a longest delay of %v, want at most 5 s", seed, late, w.longestOutageDelay)
		}
	}
}
