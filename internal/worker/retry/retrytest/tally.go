package retrytest

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/daybook-go/daybook/internal/worker/retry"
)

// Tally collects the final result of each message. The zero value is ready to use. It is safe for concurrent use.
type Tally struct {
	mu      sync.Mutex
	results map[int]result
	errs    []error
}

type result struct {
	attempts  int
	delivered bool
	extra     time.Duration
}

// Delivered records that a message succeeded after the given number of attempts, extra after its first attempt.
func (t *Tally) Delivered(message, attempts int, extra time.Duration) {
	t.add(message, result{attempts, true, extra})
}

// Parked records that a message was parked after the given number of attempts, extra after its first attempt.
func (t *Tally) Parked(message, attempts int, extra time.Duration) {
	t.add(message, result{attempts, false, extra})
}

func (t *Tally) add(message int, e result) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if old, ok := t.results[message]; ok {
		t.errs = append(t.errs, fmt.Errorf("message %d ended twice: %+v, then %+v", message, old, e))
		return
	}
	if t.results == nil {
		t.results = make(map[int]result)
	}
	t.results[message] = e
}

// Messages returns the number of recorded messages.
func (t *Tally) Messages() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.results)
}

// Succeeded returns the share of messages that were delivered at the given attempt.
func (t *Tally) Succeeded(attempt int) float64 {
	return t.share(func(e result) bool { return e.delivered && e.attempts == attempt })
}

// ParkedShare returns the share of messages that were parked.
func (t *Tally) ParkedShare() float64 { return t.share(func(e result) bool { return !e.delivered }) }

// PerMessage returns the mean number of attempts per message.
func (t *Tally) PerMessage() float64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	sum := 0
	for _, e := range t.results {
		sum += e.attempts
	}
	return float64(sum) / float64(max(len(t.results), 1))
}

// Delay returns the q-quantile of the extra delays of delivered messages: 0.5 is the median, and 1 the maximum.
func (t *Tally) Delay(q float64) time.Duration {
	delays := t.delays(func(e result) bool { return e.delivered })
	if len(delays) == 0 {
		return 0
	}
	slices.Sort(delays)
	i := int(math.Ceil(q*float64(len(delays)))) - 1
	return delays[min(max(i, 0), len(delays)-1)]
}

// Longest returns the longest extra delay of any message, delivered or parked.
func (t *Tally) Longest() time.Duration {
	return slices.Max(append(t.delays(func(result) bool { return true }), 0))
}

// Check compares the tally with the statistics that the workload and policy predict, and returns all mismatches,
// joined. It checks the share delivered at each attempt, the share parked, the attempts per message, and the mean and
// maximum delays. No message may have waited behind another of its key. For classified, see [Outcome].
//
// A mean may be off by six standard deviations, a count by three more messages, and a delay by slack. A correct run
// fails less than once in a million.
func (t *Tally) Check(policy retry.Policy, classified bool, slack time.Duration) error {
	policy = policy.WithDefaults()
	n := float64(t.Messages())
	if n == 0 {
		return errors.New("retrytest: no message has ended")
	}
	t.mu.Lock()
	errs := slices.Clone(t.errs)
	t.mu.Unlock()
	near := func(name string, got, want, tolerance float64) {
		if !(math.Abs(got-want) <= tolerance) {
			errs = append(errs, fmt.Errorf("%s: %.4f, want %.4f ± %.4f", name, got, want, tolerance))
		}
	}
	const healthy = 1 - 1.0/PoisonOneIn
	share := func(name string, got, p, certain float64) {
		near(name, got, p+certain, (6*math.Sqrt(n*p*(1-p))+3)/n)
	}
	left, mean, square := 1.0, 0.0, 0.0 // left is the share of healthy messages that reach attempt k
	for k := 1; k <= policy.Attempts && left > 1e-12; k++ {
		share(fmt.Sprintf("succeeded at attempt %d", k), t.Succeeded(k), healthy*left*(1-FlakyRate), 0)
		mean += left
		square += left * float64(2*k-1)
		left *= FlakyRate
	}
	share("parked", t.ParkedShare(), healthy*left, 1-healthy)
	poison, early := float64(policy.Attempts), 0.0
	if classified {
		poison, early = 1, 1-healthy
	}
	first := func(e result) bool { return !e.delivered && e.attempts == 1 && policy.Attempts > 1 }
	share("parked at the first attempt", t.share(first), 0, early)
	if other := len(t.delays(func(e result) bool { return !e.delivered && !first(e) && e.attempts != policy.Attempts })); other > 0 {
		errs = append(errs, fmt.Errorf("%d messages were parked after a number of attempts other than %d", other, policy.Attempts))
	}
	near("attempts per message", t.PerMessage(), healthy*mean+(1-healthy)*poison,
		(6*math.Sqrt(n*healthy*(square-mean*mean))+3*float64(policy.Attempts))/n)

	if before := t.delays(func(e result) bool { return e.extra < 0 }); len(before) > 0 {
		errs = append(errs, fmt.Errorf("%d messages ended before they began", len(before)))
	}
	half, squares := 0.0, 0.0 // half the sum of the delay bounds before attempt k, and the sum of their squares
	for k := 1; k <= policy.Attempts && k <= 63; k++ {
		if k > 1 {
			bound := policy.Delay(k-1, func() float64 { return 1 }).Seconds()
			half, squares = half+bound/2, squares+bound*bound
		}
		delays := t.delays(func(e result) bool { return e.attempts == k && (e.delivered || k > 1) })
		if len(delays) == 0 {
			continue
		}
		var sum float64
		for _, d := range delays {
			sum += d.Seconds()
		}
		tolerance := 6*math.Sqrt(squares/12/float64(len(delays))) + slack.Seconds()/2
		near(fmt.Sprintf("mean extra delay in seconds of messages that ended at attempt %d", k), sum/float64(len(delays)), half+slack.Seconds()/2, tolerance)
	}
	if longest, limit := t.Longest(), time.Duration(2*half*float64(time.Second))+slack; longest > limit {
		errs = append(errs, fmt.Errorf("longest extra delay: %v, want at most %v", longest, limit))
	}
	return errors.Join(errs...)
}

func (t *Tally) delays(match func(result) bool) []time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	var delays []time.Duration
	for _, e := range t.results {
		if match(e) {
			delays = append(delays, e.extra)
		}
	}
	return delays
}

func (t *Tally) share(match func(result) bool) float64 {
	return float64(len(t.delays(match))) / float64(max(t.Messages(), 1))
}
